/** Finds the up section in a file that may also contain a down section. */

import { scanSql } from '../../base/sql/statements.ts';
import { tokenAt, tokensOf } from '../../base/sql/tokens.ts';
import { mayReverse } from './effects.ts';
import type { ToolFormat, MigrationRejection } from './migration.ts';

export interface UpSection {
  /** Undefined if the file has no markers. */
  readonly format: ToolFormat | undefined;
  readonly sql: string;
  readonly rejection?: MigrationRejection | undefined;
  readonly warning?: string | undefined;
}

/** A comment that is alone on its line. */
interface Comment {
  readonly text: string;
  readonly start: number;
  readonly end: number;
}

interface ToolMarkers {
  readonly format: ToolFormat;
  readonly up: RegExp;
  readonly down: RegExp;
}

const TOOL_MARKERS: readonly ToolMarkers[] = [
  { format: 'goose', up: /^--+\s*\+goose\s+up\b/i, down: /^--+\s*\+goose\s+down\b/i },
  { format: 'sql-migrate', up: /^--\s*\+migrate\s+up\b/i, down: /^--\s*\+migrate\s+down\b/i },
  { format: 'dbmate', up: /^--\s*migrate:up\b/, down: /^--\s*migrate:down\b/ },
];

/** The unambiguous markers of the npm package `sqlite`, which splits at any comment that starts with "down". */
const UP_MARKER = /^--\s+up(?: migration)?$/i;
const DOWN_MARKER = /^--\s+down(?: migration)?$/i;
const STARTS_WITH_DOWN = /^--\s+down\b/i;

/** Matches the down markers of other tools (tern, MyBatis, Play) and ad hoc ones, after punctuation is removed. */
const OTHER_DOWN_MARKER =
  /^(?:(?:migrat(?:e|ion) )?(?:downs?|downgrade|undo|rollback|revert)(?: (?:migration|script|section))?|create above drop below)$/i;
const DOWN_LABEL = /^--\W*(?:down\s*[:(]|(?:undo|rollback|revert)\s*:)/i;
const UNDO_VERB = /^(?:DROP|DELETE|ALTER|UPDATE)$/i;

/** This hint is safe even for an applied migration, because a renamed file is recognized by its checksum. */
const RUN_WHOLE_FILE_HINT = 'rename the file to end in .up.sql, which runs all of it';

/** Unsupported directives that would change which statements run. */
const UNSUPPORTED_DIRECTIVES: readonly (readonly [directive: RegExp, what: string])[] = [
  [/^--+\s*\+goose\s+(?!(?:up|down|statementbegin|statementend|no transaction|envsub off)$)/i, 'goose'],
  [/^--\s*atlas:(?:checkpoint|delimiter|txtar|import|assert)\b/, 'Atlas'],
  [/^--\s*liquibase formatted sql\b/i, 'Liquibase'],
];

export function extractUpSection(text: string): UpSection {
  const comments = commentsOf(text);
  const markers = TOOL_MARKERS.find(({ up, down }) =>
    comments.some(comment => up.test(comment.text) || down.test(comment.text)),
  );
  const sections =
    markers === undefined ? splitWithoutToolMarkers(text, comments) : splitAtToolMarkers(text, comments, markers);
  for (const [directive, tool] of UNSUPPORTED_DIRECTIVES) {
    const comment = comments.find(({ text }) => directive.test(text));
    if (comment === undefined) continue;
    const reason = `has an unsupported ${tool} directive: ${describeComment(text, comment)}`;
    return { ...sections, rejection: { reason, hint: 'replace the directive with plain SQL' } };
  }
  return sections;
}

function splitAtToolMarkers(text: string, comments: readonly Comment[], { format, up, down }: ToolMarkers): UpSection {
  const markers = comments.filter(comment => up.test(comment.text) || down.test(comment.text));
  const ups = markers.flatMap((marker, i) =>
    up.test(marker.text) ? [text.slice(marker.end, markers[i + 1]?.start)] : [],
  );
  const sections = { format, sql: ups.join('\n;') };
  const first = markers[0]!;
  if (hasSql(text.slice(0, first.start))) {
    const reason = `has SQL before its first marker, ${describeComment(text, first)}`;
    return { ...sections, rejection: { reason, hint: 'move that SQL into the up section, or remove it' } };
  }
  // sql-migrate accepts its sections in any order, and dbmate accepts several pairs.
  const isValid = format === 'sql-migrate' || (up.test(first.text) && (format === 'dbmate' || ups.length === 1));
  if (isValid) return sections;
  const reason = `must begin with its ${format === 'goose' ? 'only ' : ''}up section, as ${format} requires`;
  return { ...sections, rejection: { reason, hint: 'correct the markers in the file' } };
}

function splitWithoutToolMarkers(text: string, comments: readonly Comment[]): UpSection {
  const hasUp = comments.some(comment => UP_MARKER.test(comment.text));
  const first = comments.find(comment => STARTS_WITH_DOWN.test(comment.text));
  const downMarker = comments.find(comment => DOWN_MARKER.test(comment.text));
  const cut = hasUp || downMarker !== undefined ? first : undefined;
  const sql = text.slice(0, cut?.start);
  const format = hasUp || cut !== undefined ? 'sqlite' : undefined;
  const isUpBehindCut =
    cut !== undefined && comments.some(({ text, start }) => start > cut.start && UP_MARKER.test(text));
  const others = findLikelyDownMarkers(sql, comments);
  const isDownSection = ({ text, start }: Comment): boolean =>
    OTHER_DOWN_MARKER.test(withoutPunctuation(text)) || mayReverse(sql.slice(start), sql.slice(0, start));
  const ambiguousComment =
    isUpBehindCut || (downMarker !== undefined && cut !== downMarker) ? cut : others.find(isDownSection);
  if (ambiguousComment !== undefined) {
    const reason = `may have a down section at ${describeComment(text, ambiguousComment)}`;
    const remedy = downMarker === undefined ? RUN_WHOLE_FILE_HINT : 'reword it';
    const hint = `put the down section last, after a "-- Down" line; if this is an ordinary comment, ${remedy}`;
    return { format, sql, rejection: { reason, hint } };
  }
  if (cut !== undefined && isDownMarkerAmbiguous(text, cut, hasUp)) {
    const warning = `ends at ${describeComment(text, cut)}, and the SQL after it is skipped as a down section. If this is an ordinary comment, put that SQL in a new migration`;
    return { format, sql, warning };
  }
  const warning =
    others[0] && `continues after ${describeComment(text, others[0])}, which is treated as an ordinary comment`;
  return { format, sql, warning };
}

/** Whether the comment at which the file is cut may be ordinary prose instead of a down marker, with SQL after it. */
function isDownMarkerAmbiguous(text: string, cut: Comment, hasUp: boolean): boolean {
  const isMarker = DOWN_MARKER.test(cut.text);
  if (isMarker && hasUp) return false;
  const { statements } = scanSql(text.slice(cut.end));
  return statements.some(({ verb }) => verb !== 'DROP' || !(isMarker || DOWN_LABEL.test(cut.text)));
}

const withoutPunctuation = (text: string): string => text.replaceAll(/\W+/g, ' ').trim();

/** Returns the comments that read like the start of a down section and are followed by statements that undo something. */
function findLikelyDownMarkers(sql: string, comments: readonly Comment[]): Comment[] {
  const hasLooseUp = comments.some(({ text }) => /^--\W*(?:\w+\W+)?up\b/i.test(text));
  return comments.filter(({ text, start }) => {
    const words = withoutPunctuation(text);
    const isMarker =
      OTHER_DOWN_MARKER.test(words) || DOWN_LABEL.test(text) || (hasLooseUp && /^(?:\w+ )?down\b/i.test(words));
    if (!isMarker || !hasSql(sql.slice(0, start))) return false;
    const rest = sql.slice(start);
    const verbs = scanSql(rest).statements.map(({ verb }) => verb);
    // Commented-out SQL after the marker only documents the undo, so then check just the next real statement.
    const [next] = tokensOf(rest);
    const isDocumentation = /;\s*$/m.test(rest.slice(0, next?.start));
    // With both markers, any statement counts, because undoing a DROP or DELETE may only create or insert.
    if (!isDocumentation && hasLooseUp && OTHER_DOWN_MARKER.test(words)) return verbs.length > 0;
    return (isDocumentation ? verbs.slice(0, 1) : verbs).some(verb => UNDO_VERB.test(verb));
  });
}

function commentsOf(text: string): Comment[] {
  const comments: Comment[] = [];
  let isLineStart = true;
  for (let position = 0; position < text.length;) {
    const { kind, start, end } = tokenAt(text, position);
    if (kind === 'comment' && isLineStart) comments.push({ text: text.slice(start, end).trimEnd(), start, end });
    isLineStart = kind === 'space' && (isLineStart || text.slice(start, end).includes('\n'));
    position = end;
  }
  return comments;
}

function hasSql(text: string): boolean {
  const [first] = tokensOf(text);
  return first !== undefined;
}

const describeComment = (text: string, comment: Comment): string =>
  `"${comment.text}" (line ${text.slice(0, comment.start).split('\n').length})`;
