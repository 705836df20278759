/** The tables of an issue tracker, and their initial rows, each of which is a function of its id. */

import { filler } from '../generators.ts';

export type Dialect = 'sqlite' | 'postgresql';

export interface Project {
  readonly id: number;
  readonly name: string;
}

export interface NewIssue {
  readonly projectId: number;
  readonly title: string;
  readonly assignee: string | null;
  readonly priority: number;
  readonly estimate: number;
  readonly isOpen: boolean;
  readonly createdAt: Date;
}

export interface CommentText {
  readonly author: string;
  readonly body: string;
  readonly likes: number;
}

export type NewComment = CommentText & { readonly issueId: number };
export type Issue = NewIssue & { readonly id: number };
export type Comment = NewComment & { readonly id: number };

export const PROJECTS = 1200;
export const ISSUES_PER_PROJECT = 10;
export const COMMENTS_PER_ISSUE = 4;
export const ISSUES: number = PROJECTS * ISSUES_PER_PROJECT;
export const COMMENTS: number = ISSUES * COMMENTS_PER_ISSUE;
const ROWS_PER_INSERT = 2000;
const PEOPLE = ['Ada', 'Björn', 'Chidi', 'Dana', 'Emil', 'Farah', 'Grace'];

export const range = (first: number, length: number): number[] => Array.from({ length }, (_, i) => first + i);

export const projectOf = (id: number): Project => ({ id, name: `Project ${id}` });

export function newIssue(number: number): NewIssue {
  return {
    projectId: Math.ceil(number / ISSUES_PER_PROJECT),
    title: `Issue ${number}: ${filler(20 + (number % 40))}`,
    assignee: number % 4 === 0 ? null : PEOPLE[number % PEOPLE.length]!,
    priority: number % 5,
    estimate: (number % 32) / 4,
    isOpen: number % 3 !== 0,
    createdAt: new Date(Date.UTC(2026, 0, 1) + number * 61_001),
  };
}

export function commentText(number: number): CommentText {
  return { author: PEOPLE[number % PEOPLE.length]!, body: filler(40 + (number % 80)), likes: number % 10 };
}

export const issueOf = (id: number): Issue => ({ id, ...newIssue(id) });

export function commentOf(id: number): Comment {
  return { id, issueId: Math.ceil(id / COMMENTS_PER_ISSUE), ...commentText(id) };
}

/** The column types are those that Prisma's migrations choose. */
function schema(dialect: Dialect): string {
  const [id, float, time] =
    dialect === 'sqlite'
      ? ['INTEGER NOT NULL PRIMARY KEY AUTOINCREMENT', 'REAL', 'DATETIME']
      : ['SERIAL PRIMARY KEY', 'DOUBLE PRECISION', 'TIMESTAMP(3)'];
  return `CREATE TABLE project (id ${id}, name TEXT NOT NULL);
    CREATE TABLE issue (
      id ${id}, "projectId" INTEGER NOT NULL REFERENCES project (id), title TEXT NOT NULL, assignee TEXT,
      priority INTEGER NOT NULL, estimate ${float} NOT NULL, "isOpen" BOOLEAN NOT NULL, "createdAt" ${time} NOT NULL);
    CREATE TABLE comment (
      id ${id}, "issueId" INTEGER NOT NULL REFERENCES issue (id), author TEXT NOT NULL, body TEXT NOT NULL,
      likes INTEGER NOT NULL);
    CREATE INDEX issue_project ON issue ("projectId");
    CREATE INDEX comment_issue ON comment ("issueId")`;
}

function literal(value: string | number | boolean | Date | null): string {
  if (value instanceof Date) return literal(value.toISOString());
  return typeof value === 'string' ? `'${value}'` : String(value);
}

/** The database generates the ids, so that PostgreSQL's sequences continue after them. */
function inserts(table: string, count: number, rowOf: (id: number) => { readonly id: number }): string[] {
  const rows = range(1, count)
    .map(rowOf)
    .map(({ id: _id, ...row }) => row);
  const columns = Object.keys(rows[0]!).map(name => `"${name}"`);
  return range(0, Math.ceil(count / ROWS_PER_INSERT)).map(part => {
    const values = rows
      .slice(part * ROWS_PER_INSERT, (part + 1) * ROWS_PER_INSERT)
      .map(row => `(${Object.values<string>(row).map(literal).join()})`);
    return `INSERT INTO ${table} (${columns.join()}) VALUES ${values.join()}`;
  });
}

/** Returns the scripts that create and fill the tables. */
export function loadScripts(dialect: Dialect): string[] {
  return [
    schema(dialect),
    ...inserts('project', PROJECTS, projectOf),
    ...inserts('issue', ISSUES, issueOf),
    ...inserts('comment', COMMENTS, commentOf),
    dialect === 'sqlite' ? 'ANALYZE' : 'VACUUM ANALYZE',
  ];
}
