/** The backup page: archive status, point-in-time recovery and downloads. */

import { quoteName } from '../../../base/sql/quote.ts';
import { may } from './access.ts';
import { database, databasePicker, databasesPollMs, openDatabase, requireDatabase } from './database.ts';
import { showNote } from './dialog.ts';
import { banner, factList, h, smallButton, type Child, type Fact } from './dom.ts';
import { atEntry, atTime, restorePointField, zonedTime, type ChosenPoint } from './moments.ts';
import { download, failureText, fetchJson } from './node.ts';
import { requestHistory } from './past.ts';
import { kindOf } from './preview.ts';
import { openInEditor } from './sql.ts';
import { confirmRestoreAll, confirmRestoreTable, type Comparison, type OnUndone } from './undo.ts';
import { bytes, formatTime, counted, duration, number, capitalize } from './words.ts';
import type { ChangeJson, ListedDatabase, PreviewJson, Status, TableDifference } from './responses.ts';
import type { Page, Section } from './section.ts';

type Databases = readonly ListedDatabase[];
/** `obstacle` is the reason why `databases` is empty, if the list is unavailable. */
type BackupData = Status & { readonly databases: Databases; readonly obstacle?: string };

export const backup: Section<BackupData> = {
  name: 'Backup',
  load,
  pollMs: data => databasesPollMs(data?.databases),
  view,
  open,
  leave,
  link: () => ({ database }),
};

/** Archive lag below this threshold is normal. */
const LAG_THRESHOLD_MS = 5000;

/** With more databases than this, only the selected one is offered for download. */
const MAX_DOWNLOADS = 10;

/** The database that the restore point, comparison, error, changes and notes below belong to. */
let comparedDatabase: string | undefined;
let restorePoint: ChosenPoint | undefined;
/** The restore point in the link, until its comparison has begun. */
let linkedPoint: ChosenPoint | undefined;
/** When the comparison was requested. */
let comparedMs = 0;
/** The progress, result and error of the current request. */
let progress: string | undefined;
let comparison: Comparison | undefined;
let problem: string | undefined;
let changes: readonly ChangeJson[] | undefined;
/** Notes on anything that the last undo could not restore exactly. */
let undoNotes: readonly string[] = [];
const downloading = new Set<string>();

function open(values: URLSearchParams): void {
  openDatabase(values);
  const at = values.get('at') ?? '';
  if (/^\d+$/.test(at)) linkedPoint = atEntry(Number(at), `entry ${at}`, `at entry ${at}`);
  else if (!Number.isNaN(Date.parse(at))) linkedPoint = atTime(Date.parse(at));
}

function leave(): void {
  comparedDatabase = linkedPoint = undefined;
}

async function load(): Promise<BackupData> {
  const status = await fetchJson<Status>('status');
  // Listing databases requires a leader, but the archive status does not.
  if (status.leader === undefined) return { ...status, databases: [], obstacle: 'The cluster has no leader.' };
  return fetchJson<Databases>('databases').then(
    databases => ({ ...status, databases }),
    (error: unknown) => ({ ...status, databases: [], obstacle: failureText(error) }),
  );
}

function view(data: BackupData, page: Page): Child[] {
  const { archive, databases, obstacle } = data;
  const notice =
    obstacle === undefined
      ? requireDatabase(databases, page)
      : h('p.problem', { role: 'alert' }, `Restores and downloads are unavailable. ${obstacle}`);
  if (comparedDatabase !== database) {
    [comparedDatabase, undoNotes] = [database, []];
    restorePoint = comparison = problem = changes = undefined;
  }
  if (linkedPoint !== undefined && notice === undefined && archive !== undefined) {
    [restorePoint, linkedPoint] = [linkedPoint, undefined];
    queueMicrotask(() => void compare(page));
  }
  return [
    headline(data),
    notice,
    notice === undefined && archive !== undefined && recoveryPanel(databases, page),
    notice === undefined && downloadsPanel(databases, archive === undefined, page),
    archive !== undefined && archiveDetails(archive),
  ];
}

function headline({ archive, findings }: Status): HTMLElement {
  if (archive === undefined) {
    return archiveBanner('warn', 'Backups are off', [
      'This cluster has no archive. Start the nodes with ',
      h('code', {}, '--archive'),
      ' to enable point-in-time recovery for the last 30 days.',
    ]);
  }
  const { problem: failure, proof, lagMs, entry } = archive;
  const risk = failure === undefined ? proof?.defect : `the archive cannot be written: ${failure}`;
  if (risk !== undefined) return archiveBanner('bad', 'Backups are at risk', `${capitalize(risk)}.`);
  const concerns = findings.filter(({ kind }) => kind.startsWith('archive-'));
  if (concerns.length > 0) {
    const text = concerns.map(({ message }) => `${capitalize(message)}.`).join(' ');
    const isLost = concerns.some(({ kind }) => kind === 'archive-objects-lost' || kind === 'archive-gap');
    return archiveBanner('warn', isLost ? 'Restore points may be lost' : 'The archive needs attention', text);
  }
  if (entry === undefined) return archiveBanner('warn', 'Checking the archive', 'The node is reading its archive.');
  const end = lagMs < LAG_THRESHOLD_MS ? 'is up to date' : `is ${duration(lagMs)} behind`;
  const verification =
    proof === undefined
      ? 'The archive has not been verified yet. Verification runs once a day.'
      : `The archive was verified against the databases ${duration(Date.now() - Date.parse(proof.at))} ago.`;
  return archiveBanner(lagMs < LAG_THRESHOLD_MS ? 'good' : 'warn', `The archive ${end}`, verification);
}

const archiveBanner = (level: 'good' | 'warn' | 'bad', title: string, text: Child): HTMLElement =>
  banner(level, title, text, { 'aria-label': 'Archive status' });

// --- Comparison with a restore point ---------------------------------------------------------------------------------

function recoveryPanel(databases: Databases, page: Page): HTMLElement {
  const compareWith = (chosen: ChosenPoint | undefined): void => {
    [restorePoint, undoNotes] = [chosen, []];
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
      restorePointField(
        {
          id: 'then',
          label: 'Compare with',
          chosen: restorePoint,
          hasPresent: false,
          action: 'Compare',
          choose: compareWith,
        },
        page,
      ),
      h('button.plain', { type: 'button', disabled: isBusy, onclick: () => void listChanges(page) }, 'Recent changes'),
    ),
    h('p.quiet', { role: 'status' }, progress),
    problem !== undefined && h('p.problem', { role: 'alert' }, problem),
    ...undoNotes.map(text => h('p', {}, h('strong', {}, 'Note: '), `${text}.`)),
    changes !== undefined && changeList(changes, compareWith),
    comparison !== undefined && comparisonView(comparison, page),
    comparison !== undefined &&
      h(
        'p.quiet',
        {},
        `Compared at ${formatTime(comparedMs)}. Later writes are not included. `,
        smallButton('Compare again', () => compareWith(restorePoint)),
      ),
  );
}

/** Queries the archive and shows the progress. Resolves with undefined on failure. */
async function queryArchive<Result>(request: object, page: Page): Promise<Result | undefined> {
  [progress, problem] = ['Reading the archive …', undefined];
  page.redraw();
  const requestedDatabase = database;
  try {
    const answer = await requestHistory<Result>(requestedDatabase, request, words => {
      progress = words;
      page.redraw();
    });
    // Discard the answer if the user has switched databases, so that it cannot be used to restore the wrong one.
    return requestedDatabase === database ? answer : undefined;
  } catch (error) {
    problem = failureText(error);
    return undefined;
  } finally {
    progress = undefined;
    page.redraw();
  }
}

async function compare(page: Page): Promise<void> {
  [comparison, changes] = [undefined, undefined];
  const since = restorePoint;
  if (since === undefined) return;
  comparedMs = Date.now();
  const answer = await queryArchive<PreviewJson>({ do: 'compare', at: since.at, digests: false }, page);
  // A slow comparison must not replace that of a later choice.
  if (since !== restorePoint) return;
  // Default `at` to the log index. For an entry on an abandoned timeline, the node sends a timestamp instead.
  comparison = answer && { at: answer.entry, ...answer, since };
  page.redraw();
}

const afterUndo =
  (page: Page): OnUndone =>
  notes => {
    undoNotes = notes;
    void compare(page);
  };

async function listChanges(page: Page): Promise<void> {
  comparison = undefined;
  changes = await queryArchive<ChangeJson[]>({ do: 'changes' }, page);
  page.redraw();
}

function changeList(changes: readonly ChangeJson[], compareWith: (point: ChosenPoint) => void): HTMLElement {
  if (changes.length === 0)
    return h('p.quiet', {}, 'No recent changes were found. History shows whether the archive has a gap.');
  return h(
    'ol.log',
    {},
    ...changes.map(({ entry, at, pages }) =>
      h(
        'li',
        {},
        h('time', { datetime: at }, formatTime(at)),
        h('p', {}, `Entry ${number(entry)} changed ${counted(pages, 'page')}`),
        smallButton(
          'Compare with previous state',
          () => compareWith(atEntry(entry - 1, `just before ${zonedTime(at)}`)),
          { 'aria-label': `Compare with previous state, before entry ${entry}` },
        ),
      ),
    ),
  );
}

function comparisonView(comparison: Comparison, page: Page): HTMLElement {
  const { tables, since, changes: count = 0 } = comparison;
  if (tables.length === 0) return h('p', {}, `No changes since ${since.text}.`);
  return h(
    'div.work',
    {},
    h('p', {}, `Since ${since.text}, ${counted(count, 'log entry', 'log entries')} changed ${database}:`),
    h('ul', {}, ...tables.map(table => h('li.member', {}, tableCard(table, comparison, page)))),
    may('owner', database) &&
      h(
        'p',
        {},
        smallButton(`Restore all of ${database} …`, () => confirmRestoreAll(database, comparison, afterUndo(page))),
      ),
  );
}

const OBJECT_CHANGE_TEXTS = { new: 'was created', gone: 'was dropped', other: 'was changed', same: '' };

const TABLE_CHANGE_TEXTS: Readonly<Record<TableDifference['state'], (table: TableDifference) => string>> = {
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

function tableCard(table: TableDifference, comparison: Comparison, page: Page): Child {
  const existedBefore = table.state !== 'new' && table.type !== 'pragma';
  const isTable = table.type === undefined;
  const words = isTable ? TABLE_CHANGE_TEXTS[table.state](table) : OBJECT_CHANGE_TEXTS[table.state];
  const read = (): void =>
    openInEditor(
      database,
      `SELECT * FROM ${quoteName(table.table)} LIMIT 100`,
      atEntry(comparison.at, comparison.since.text, comparison.since.when),
    );
  return [
    h('h3', {}, !isTable && h('span.quiet', {}, `${kindOf(table)} `), table.table, h('span.quiet', {}, ` ${words}`)),
    existedBefore &&
      h(
        'p.actions',
        {},
        isTable && smallButton('Query old version', read, { 'aria-label': `Query old version: ${table.table}` }),
        may('owner', database) &&
          smallButton('Restore …', () => confirmRestoreTable(database, comparison, table, afterUndo(page)), {
            'aria-label': `Restore ${table.table}`,
          }),
      ),
  ];
}

// --- Downloads -------------------------------------------------------------------------------------------------------

function downloadsPanel(databases: Databases, needsPicker: boolean, page: Page): HTMLElement {
  const isLong = databases.length > MAX_DOWNLOADS;
  const offered = isLong ? databases.filter(({ name }) => name === database) : databases;
  const startDownload = async (name: string): Promise<void> => {
    downloading.add(name);
    page.redraw();
    try {
      await download(`${encodeURIComponent(name)}/file`, /\.(?:db|sqlite3?)$/.test(name) ? name : `${name}.db`);
    } catch (error) {
      showNote(`${name} could not be downloaded. ${failureText(error)}`);
    }
    downloading.delete(name);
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
          smallButton(downloading.has(name) ? 'Downloading …' : 'Download', () => void startDownload(name), {
            disabled: downloading.has(name),
            'aria-label': `Download ${name}`,
          }),
        ),
      ),
    ),
  );
}

function archiveDetails({ place, entry, gap, proof }: NonNullable<Status['archive']>): HTMLElement {
  const rows: Fact[] = [
    ['Archive', place],
    ['Last archived entry', entry === undefined ? 'not known yet' : number(entry)],
    ['Verified', proof === undefined ? 'not yet' : `${formatTime(proof.at)}, up to entry ${number(proof.entry)}`],
  ];
  if (gap !== undefined) rows.push(['Missing', `entries ${number(gap.first)} to ${number(gap.last)}`]);
  return factList(rows);
}
