/** Until when the databases can be restored, what differs between then and now, and copies to keep. */

import { note } from './dialog.js';
import { h } from './dom.js';
import { atEntry, momentField, zonedClock } from './moments.js';
import { ask, download } from './node.js';
import { askPast } from './past.js';
import { quoted } from './schema.js';
import { prepare } from './sql.js';
import { bringAllBack, bringBack, inConsoleWords, kindOf } from './undo.js';
import { bytes, clock, counted, duration, number, sentence } from './words.js';

export const backup = { name: 'Backup', load, everyMs: 4000, view };

/** A shorter lag of the archive is usual. */
const BEHIND_MS = 5000;

let database;
let moment;
/** What the node is doing, what it has found, or why it could not. */
let progress;
let found;
let problem;
let changes;
/** What the last undo has left different from its restore point. */
let remarks = [];
/** The databases whose copies are on their way. */
const saving = new Set();

async function load() {
  const status = await ask('status');
  // Without a leader nobody knows the databases, but the state of the archive is known.
  const databases = status.leader === undefined ? [] : await ask('databases').catch(() => []);
  return { ...status, databases };
}

function view({ archive, databases }, page) {
  database = databases.some(({ name }) => name === database) ? database : databases[0]?.name;
  return [
    headline(archive),
    archive !== undefined && database !== undefined && lookBack(databases, page),
    databases.length > 0 && copies(databases, page),
    archive !== undefined && facts(archive),
  ];
}

function headline(archive) {
  if (archive === undefined) {
    return banner('warn', 'No way back', [
      'This cluster keeps no archive. Start the nodes with ',
      h('code', {}, '--archive'),
      ', and each moment of the last 30 days can be restored.',
    ]);
  }
  const { problem: failure, proof, lagMs, entry } = archive;
  const defect = failure === undefined ? proof?.defect : `the archive cannot be written: ${failure}`;
  if (defect !== undefined) return banner('bad', 'Restoring is in danger', `${sentence(defect)}.`);
  if (entry === undefined) return banner('warn', 'Not known yet', 'The node looks at its archive now.');
  const end = lagMs < BEHIND_MS ? 'reaches up to now' : `ends ${duration(lagMs)} ago`;
  const trust =
    proof === undefined
      ? 'It was not compared with the databases yet: a node does so once a day.'
      : `It equalled the databases ${duration(Date.now() - Date.parse(proof.at))} ago.`;
  return banner(lagMs < BEHIND_MS ? 'good' : 'warn', `The archive ${end}`, trust);
}

const banner = (level, title, text) =>
  h(`section.headline.${level}`, { 'aria-label': 'Restoring' }, h('h1', {}, title), h('p.lead', {}, text));

// --- Then and now -----------------------------------------------------------------------------------------------------

function lookBack(databases, page) {
  const choose = name => {
    database = name;
    [found, problem, changes, remarks] = [undefined, undefined, undefined, []];
    page.redraw();
  };
  const go = chosen => {
    [moment, remarks] = [chosen, []];
    void compare(page);
  };
  const isBusy = progress !== undefined;
  return h(
    'section.panel',
    { 'aria-label': 'Then and now' },
    h('h2', {}, 'Bring back what was lost'),
    h(
      'p.quiet',
      {},
      'Choose a moment before the accident to see what differs from now. Nothing changes until you confirm it.',
    ),
    h(
      'div.actions',
      {},
      h(
        'span.field',
        {},
        h('label', { for: 'of' }, 'Database'),
        h(
          'select',
          { id: 'of', onchange: event => choose(event.target.value) },
          ...databases.map(({ name }) => h('option', { value: name, selected: name === database }, name)),
        ),
      ),
      momentField(
        { id: 'then', label: 'Compare with', chosen: moment, hasPresent: false, action: 'Compare', choose: go },
        page,
      ),
      h('button.plain', { type: 'button', disabled: isBusy, onclick: () => void listChanges(page) }, 'Latest changes'),
    ),
    h('p.quiet', { role: 'status' }, progress),
    problem !== undefined && h('p.problem', { role: 'alert' }, problem),
    ...remarks.map(text => h('p', {}, h('strong', {}, 'Note: '), `${inConsoleWords(text)}.`)),
    changes !== undefined && changeList(go),
    found !== undefined && differences(page),
  );
}

/** Asks about the past, and shows how far the node is. Resolves with undefined if that has failed. */
async function wonder(question, page) {
  [progress, problem] = ['Reading the archive …', undefined];
  page.redraw();
  try {
    return await askPast(database, question, words => page.redraw((progress = words)));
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
  // An entry of an abandoned history has no valid number, so the node names it by its time.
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
  if (changes.length === 0) return h('p.quiet', {}, 'The archive has no changes of this database.');
  return h(
    'ol.log',
    {},
    ...changes.map(({ entry, at, pages }) =>
      h(
        'li',
        {},
        h('time', { datetime: at }, clock(at)),
        h('p', {}, `Entry ${number(entry)} changed ${counted(pages, 'page')}`),
        h(
          'button.small',
          {
            type: 'button',
            onclick: () => go(atEntry(entry - 1, `just before ${zonedClock(at)}`)),
            'aria-label': `Compare with before entry ${entry}`,
          },
          'Compare with before',
        ),
      ),
    ),
  );
}

function differences(page) {
  const { tables, since, changes: count } = found;
  if (tables.length === 0) return h('p', {}, `Nothing differs from ${since.text}.`);
  return h(
    'div.work',
    {},
    h('p', {}, `Since ${since.text}, ${counted(count, 'entry', 'entries')} of the log changed ${database}:`),
    h('ul', {}, ...tables.map(table => h('li.member', {}, difference(table, page)))),
    h(
      'p',
      {},
      h(
        'button.small',
        { type: 'button', onclick: () => bringAllBack(database, found, afterUndo(page)) },
        `Bring back all of ${database} …`,
      ),
    ),
  );
}

const OBJECT_WORDS = { new: 'did not exist then', gone: 'is gone', other: 'differs' };

const WORDS = {
  new: ({ added }) => `did not exist then, and has ${counted(added, 'row')}`,
  gone: ({ removed }) => `is gone, with ${counted(removed, 'row')}`,
  other: ({ removed }) => `has another definition now, and had ${counted(removed, 'row')}`,
  same: ({ added, removed, changed }) =>
    [
      removed > 0 && `${counted(removed, 'row')} gone`,
      changed > 0 && `${number(changed)} changed`,
      added > 0 && `${number(added)} new`,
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
        isTable &&
          h(
            'button.small',
            { type: 'button', onclick: read, 'aria-label': `Read it as it was: ${table.table}` },
            'Read it as it was',
          ),
        h(
          'button.small',
          {
            type: 'button',
            onclick: () => bringBack(database, found, table, afterUndo(page)),
            'aria-label': `Bring back ${table.table}`,
          },
          'Bring back …',
        ),
      ),
  ];
}

// --- Copies -----------------------------------------------------------------------------------------------------------

function copies(databases, page) {
  const keep = async name => {
    saving.add(name);
    page.redraw();
    try {
      await download(`${encodeURIComponent(name)}/file`, /\.(?:db|sqlite3?)$/.test(name) ? name : `${name}.db`);
    } catch (error) {
      note(`${name} could not be saved: ${error.message}.`);
    }
    saving.delete(name);
    page.redraw();
  };
  return h(
    'section.panel',
    { 'aria-label': 'Copies' },
    h('h2', {}, 'Save a copy'),
    h('p.quiet', {}, 'An ordinary SQLite file with the state of this moment. Clients can go on writing.'),
    h(
      'ul.files',
      {},
      ...databases.map(({ name, bytes: size }) =>
        h(
          'li',
          {},
          h('span', {}, name, h('span.quiet', {}, ` ${bytes(size)}`)),
          h(
            'button.small',
            {
              type: 'button',
              disabled: saving.has(name),
              onclick: () => void keep(name),
              'aria-label': `Save a copy of ${name}`,
            },
            saving.has(name) ? 'Saving …' : 'Save',
          ),
        ),
      ),
    ),
  );
}

function facts({ place, entry, gap, proof }) {
  const rows = [
    ['Archive', place],
    ['Last entry in it', entry === undefined ? 'not known yet' : number(entry)],
    ['Proved', proof === undefined ? 'not yet' : `${clock(proof.at)}, up to entry ${number(proof.entry)}`],
    ...(gap === undefined ? [] : [['Missing', `entries ${number(gap.first)} to ${number(gap.last)}`]]),
  ];
  return h('dl.facts', {}, ...rows.map(([name, value]) => h('div', {}, h('dt', {}, name), h('dd', {}, value))));
}
