/** The backup page: archive status, point-in-time recovery and downloads. */

import { database, databasePicker, openDatabase, requireDatabase } from './database.js';
import { note } from './dialog.js';
import { banner, factList, h, smallButton } from './dom.js';
import { atEntry, momentField, zonedClock } from './moments.js';
import { ask, download } from './node.js';
import { askPast } from './past.js';
import { quoted } from './schema.js';
import { prepare } from './sql.js';
import { bringAllBack, bringBack, inConsoleWords, kindOf } from './undo.js';
import { bytes, clock, counted, duration, number, sentence } from './words.js';

export const backup = { name: 'Backup', load, everyMs: pollMs, view, open: openDatabase, link: () => ({ database }) };

/** Archive lag below this threshold is normal. */
const BEHIND_MS = 5000;

/** With more databases than this, only the selected one is offered for download. */
const MAX_DOWNLOADS = 10;

/** The database that the state below belongs to. */
let compared;
let moment;
/** The progress, result and error of the current request. */
let progress;
let found;
let problem;
let changes;
/** Notes on anything that the last undo could not restore exactly. */
let remarks = [];
/** The databases that are being downloaded. */
const saving = new Set();

/** Each response lists all databases, so a long list is polled less often. */
function pollMs(answer) {
  return Math.max(4000, answer?.databases.length ?? 0);
}

async function load() {
  const status = await ask('status');
  // Listing databases requires a leader, but the archive status does not.
  const databases = status.leader === undefined ? [] : await ask('databases').catch(() => []);
  return { ...status, databases };
}

function view({ archive, databases }, page) {
  const notice = databases.length === 0 ? undefined : requireDatabase(databases, page);
  const isChosen = databases.length > 0 && notice === undefined;
  if (compared !== database)
    [compared, found, problem, changes, remarks] = [database, undefined, undefined, undefined, []];
  return [
    headline(archive),
    notice,
    isChosen && archive !== undefined && lookBack(databases, page),
    isChosen && copies(databases, archive === undefined, page),
    archive !== undefined && facts(archive),
  ];
}

function headline(archive) {
  if (archive === undefined) {
    return archiveBanner('warn', 'Backups are off', [
      'This cluster has no archive. Start the nodes with ',
      h('code', {}, '--archive'),
      ' to enable point-in-time recovery for the last 30 days.',
    ]);
  }
  const { problem: failure, proof, lagMs, entry } = archive;
  const defect = failure === undefined ? proof?.defect : `the archive cannot be written: ${failure}`;
  if (defect !== undefined) return archiveBanner('bad', 'Backups are at risk', `${sentence(defect)}.`);
  if (entry === undefined) return archiveBanner('warn', 'Checking the archive', 'The node is reading its archive.');
  const end = lagMs < BEHIND_MS ? 'is up to date' : `is ${duration(lagMs)} behind`;
  const trust =
    proof === undefined
      ? 'The archive has not been verified yet. Verification runs once a day.'
      : `The archive was verified against the databases ${duration(Date.now() - Date.parse(proof.at))} ago.`;
  return archiveBanner(lagMs < BEHIND_MS ? 'good' : 'warn', `The archive ${end}`, trust);
}

const archiveBanner = (level, title, text) => banner(level, title, text, { 'aria-label': 'Archive status' });

// --- Comparison with a restore point
// ----------------------------------------------------------------------------------

function lookBack(databases, page) {
  const go = chosen => {
    [moment, remarks] = [chosen, []];
    void compare(page);
  };
  const isBusy = progress !== undefined;
  return h(
    'section.panel',
    { 'aria-label': 'Point-in-time recovery' },
    h('h2', {}, 'Point-in-time recovery'),
    h(
      'p.quiet',
      {},
      'Choose a restore point to see what has changed since then. Nothing is restored until you confirm.',
    ),
    h(
      'div.actions',
      {},
      databasePicker(databases, page),
      momentField(
        { id: 'then', label: 'Compare with', chosen: moment, hasPresent: false, action: 'Compare', choose: go },
        page,
      ),
      h('button.plain', { type: 'button', disabled: isBusy, onclick: () => void listChanges(page) }, 'Recent changes'),
    ),
    h('p.quiet', { role: 'status' }, progress),
    problem !== undefined && h('p.problem', { role: 'alert' }, problem),
    ...remarks.map(text => h('p', {}, h('strong', {}, 'Note: '), `${inConsoleWords(text)}.`)),
    changes !== undefined && changeList(go),
    found !== undefined && differences(page),
  );
}

/** Queries the archive and shows the progress. Resolves with undefined on failure. */
async function wonder(question, page) {
  [progress, problem] = ['Reading the archive …', undefined];
  page.redraw();
  const asked = database;
  try {
    const answer = await askPast(asked, question, words => page.redraw((progress = words)));
    // Discard the answer if the user has switched databases, so that it cannot be used to restore the wrong one.
    return asked === database ? answer : undefined;
  } catch (error) {
    problem = `${sentence(error.message)}${error.hint === undefined ? '' : ` (${error.hint})`}.`;
    return undefined;
  } finally {
    progress = undefined;
    page.redraw();
  }
}

async function compare(page) {
  [found, changes] = [undefined, undefined];
  const since = moment;
  const answer = await wonder({ do: 'compare', at: since.at }, page);
  // An entry on an abandoned timeline has no valid log index, so the node identifies it by its timestamp.
  found = answer && { at: answer.entry, ...answer, since };
  page.redraw();
}

const afterUndo = page => notes => {
  remarks = notes;
  void compare(page);
};

async function listChanges(page) {
  found = undefined;
  changes = await wonder({ do: 'changes' }, page);
  page.redraw();
}

function changeList(go) {
  if (changes.length === 0) return h('p.quiet', {}, 'The archive has no changes to this database.');
  return h(
    'ol.log',
    {},
    ...changes.map(({ entry, at, pages }) =>
      h(
        'li',
        {},
        h('time', { datetime: at }, clock(at)),
        h('p', {}, `Entry ${number(entry)} changed ${counted(pages, 'page')}`),
        smallButton('Compare with previous state', () => go(atEntry(entry - 1, `just before ${zonedClock(at)}`)), {
          'aria-label': `Compare with previous state, before entry ${entry}`,
        }),
      ),
    ),
  );
}

function differences(page) {
  const { tables, since, changes: count } = found;
  if (tables.length === 0) return h('p', {}, `No changes since ${since.text}.`);
  return h(
    'div.work',
    {},
    h('p', {}, `Since ${since.text}, ${counted(count, 'log entry', 'log entries')} changed ${database}:`),
    h('ul', {}, ...tables.map(table => h('li.member', {}, difference(table, page)))),
    h(
      'p',
      {},
      smallButton(`Restore all of ${database} …`, () => bringAllBack(database, found, afterUndo(page))),
    ),
  );
}

const OBJECT_WORDS = { new: 'was created', gone: 'was dropped', other: 'was changed' };

const WORDS = {
  new: ({ added }) => `was created and has ${counted(added, 'row')}`,
  gone: ({ removed }) => `was dropped and had ${counted(removed, 'row')}`,
  other: ({ removed }) => `was altered and previously had ${counted(removed, 'row')}`,
  same: ({ added, removed, changed }) =>
    [
      removed > 0 && `${counted(removed, 'row')} deleted`,
      changed > 0 && `${number(changed)} changed`,
      added > 0 && `${number(added)} added`,
    ]
      .filter(Boolean)
      .join(', '),
};

function difference(table, page) {
  const wasThere = table.state !== 'new' && table.type !== 'pragma';
  const isTable = table.type === undefined;
  const words = isTable ? WORDS[table.state](table) : OBJECT_WORDS[table.state];
  const read = () =>
    prepare(
      database,
      `SELECT * FROM ${quoted(table.table)} LIMIT 100`,
      atEntry(found.at, found.since.text, found.since.when),
    );
  return [
    h('h3', {}, !isTable && h('span.quiet', {}, `${kindOf(table)} `), table.table, h('span.quiet', {}, ` ${words}`)),
    wasThere &&
      h(
        'p.actions',
        {},
        isTable && smallButton('Query old version', read, { 'aria-label': `Query old version: ${table.table}` }),
        smallButton('Restore …', () => bringBack(database, found, table, afterUndo(page)), {
          'aria-label': `Restore ${table.table}`,
        }),
      ),
  ];
}

// --- Downloads
// --------------------------------------------------------------------------------------------------------

function copies(databases, needsPicker, page) {
  const isLong = databases.length > MAX_DOWNLOADS;
  const offered = isLong ? databases.filter(({ name }) => name === database) : databases;
  const keep = async name => {
    saving.add(name);
    page.redraw();
    try {
      await download(`${encodeURIComponent(name)}/file`, /\.(?:db|sqlite3?)$/.test(name) ? name : `${name}.db`);
    } catch (error) {
      note(`${name} could not be downloaded: ${error.message}.`);
    }
    saving.delete(name);
    page.redraw();
  };
  return h(
    'section.panel',
    { 'aria-label': 'Downloads' },
    h('h2', {}, 'Download a database'),
    h('p.quiet', {}, 'A consistent snapshot as a standard SQLite file. Writes continue during the download.'),
    isLong && needsPicker && databasePicker(databases, page),
    h(
      'ul.files',
      {},
      ...offered.map(({ name, bytes: size }) =>
        h(
          'li',
          {},
          h('span', {}, name, h('span.quiet', {}, ` ${bytes(size)}`)),
          smallButton(saving.has(name) ? 'Downloading …' : 'Download', () => void keep(name), {
            disabled: saving.has(name),
            'aria-label': `Download ${name}`,
          }),
        ),
      ),
    ),
  );
}

function facts({ place, entry, gap, proof }) {
  const rows = [
    ['Archive', place],
    ['Last archived entry', entry === undefined ? 'not known yet' : number(entry)],
    ['Verified', proof === undefined ? 'not yet' : `${clock(proof.at)}, up to entry ${number(proof.entry)}`],
    ...(gap === undefined ? [] : [['Missing', `entries ${number(gap.first)} to ${number(gap.last)}`]]),
  ];
  return factList(rows);
}
