/** The programs that each ORM runs, and the results that every side must return. */

import assert from 'node:assert/strict';
import { between } from '../generators.ts';
import type { Invariants, Totals } from '../mixes/mix.ts';
import {
  commentOf,
  COMMENTS,
  COMMENTS_PER_ISSUE,
  commentText,
  issueOf,
  ISSUES,
  ISSUES_PER_PROJECT,
  newIssue,
  projectOf,
  PROJECTS,
  range,
  type CommentText,
  type NewComment,
  type NewIssue,
} from './data.ts';

export const ORM_NAMES = { drizzle: 'Drizzle', prisma: 'Prisma', kysely: 'Kysely' } as const;
export type OrmName = keyof typeof ORM_NAMES;

/** The application's queries in one ORM. Lists are ordered by id. */
export interface Repository {
  findIssue(id: number): PromiseLike<unknown>;
  listIssues(afterId: number, limit: number): PromiseLike<unknown>;
  /** Returns the project with its issues and their comments. */
  findProject(id: number): PromiseLike<unknown>;
  /** Returns the new row. */
  addIssue(issue: NewIssue): PromiseLike<unknown>;
  addComments(comments: NewComment[]): PromiseLike<unknown>;
  /** Inserts all rows in one transaction, and returns the issue. */
  addIssueWithComments(issue: NewIssue, comments: CommentText[]): PromiseLike<unknown>;
}

/** Returns the sums of `sumsOf` over the rows that calls have inserted. */
export const ADDED_SQL: string = `SELECT * FROM
  (SELECT count(*) AS issues, coalesce(sum(priority), 0) AS priorities FROM issue WHERE id > ${ISSUES}) AS i,
  (SELECT count(*) AS comments, coalesce(sum(likes), 0) AS likes, coalesce(sum(length(body)), 0) AS characters
    FROM comment WHERE id > ${COMMENTS}) AS c`;

export const CONDITIONS: Invariants['conditions'] = {
  'a new issue has no comments or three': `
    (SELECT 1 FROM comment WHERE "issueId" > ${ISSUES} GROUP BY "issueId" HAVING count(*) <> 3) AS wrong`,
};

export function sumsOf(issues: readonly NewIssue[], comments: readonly CommentText[]): Totals {
  return {
    issues: issues.length,
    priorities: issues.reduce((sum, { priority }) => sum + priority, 0),
    comments: comments.length,
    likes: comments.reduce((sum, { likes }) => sum + likes, 0),
    characters: comments.reduce((sum, { body }) => sum + body.length, 0),
  };
}

/** One call with its random input. Only `run` is timed. */
export interface Call {
  run(repository: Repository): PromiseLike<unknown>;
  /** Throws if the result is wrong. */
  check(result: unknown): void;
  readonly added?: Totals;
}

/** Kysely maps no values, so it returns SQLite's timestamps as text, and booleans inside JSON as integers. */
function normalized(result: unknown): unknown {
  return JSON.parse(JSON.stringify(result), (key, value: string) => {
    if (key === 'isOpen') return Boolean(value);
    return key === 'createdAt' ? new Date(value) : value;
  });
}

function read(run: Call['run'], expected: () => unknown): Call {
  return { run, check: result => assert.deepEqual(normalized(result), expected()) };
}

function list(limit: number): Call {
  const afterId = between(0, ISSUES - limit);
  return read(
    repository => repository.listIssues(afterId, limit),
    () => range(afterId + 1, limit).map(issueOf),
  );
}

const childIds = (parentId: number, count: number): number[] => range((parentId - 1) * count + 1, count);

function nestedProject(id: number): unknown {
  const issues = childIds(id, ISSUES_PER_PROJECT).map(issueId => ({
    ...issueOf(issueId),
    comments: childIds(issueId, COMMENTS_PER_ISSUE).map(commentOf),
  }));
  return { ...projectOf(id), issues };
}

function checkNewIssue(result: unknown, issue: NewIssue): void {
  const { id, ...columns } = normalized(result) as { id: number };
  assert.ok(id > ISSUES, `a new issue has the id ${id}`);
  assert.deepEqual(columns, issue);
}

export interface Program {
  readonly label: string;
  newCall(): Call;
}

/** In the order in which they run: the reads expect the initial rows, and the last program grows its table fastest. */
export const PROGRAMS: Readonly<Record<string, Program>> = {
  lookup: {
    label: 'lookup',
    newCall() {
      const id = between(1, ISSUES);
      return read(
        repository => repository.findIssue(id),
        () => issueOf(id),
      );
    },
  },
  page: { label: 'page of 50 rows', newCall: () => list(50) },
  list: { label: '10,000 rows', newCall: () => list(10_000) },
  relations: {
    label: 'nested relations',
    newCall() {
      const id = between(1, PROJECTS);
      return read(
        repository => repository.findProject(id),
        () => nestedProject(id),
      );
    },
  },
  insert: {
    label: 'insert that returns its row',
    newCall() {
      const issue = newIssue(between(1, ISSUES));
      return {
        run: repository => repository.addIssue(issue),
        check: result => checkNewIssue(result, issue),
        added: sumsOf([issue], []),
      };
    },
  },
  'nested-create': {
    label: 'nested create',
    newCall() {
      const issue = newIssue(between(1, ISSUES));
      const comments = range(between(1, COMMENTS), 3).map(commentText);
      return {
        run: repository => repository.addIssueWithComments(issue, comments),
        check: result => checkNewIssue(result, issue),
        added: sumsOf([issue], comments),
      };
    },
  },
  'bulk-insert': {
    label: '1,000 inserts in one call',
    newCall() {
      const comments = range(between(1, ISSUES - 1000), 1000).map(issueId => ({ issueId, ...commentText(issueId) }));
      return { run: repository => repository.addComments(comments), check() {}, added: sumsOf([], comments) };
    },
  },
};
