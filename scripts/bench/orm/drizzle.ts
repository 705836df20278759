/** The application's queries in Drizzle. Both dialects have the same query builders, but separate tables. */

import { eq, gt, relations, type Table } from 'drizzle-orm';
import { drizzle as drizzleOnPostgres } from 'drizzle-orm/node-postgres';
import * as pgCore from 'drizzle-orm/pg-core';
import { customType, integer, real, sqliteTable, text } from 'drizzle-orm/sqlite-core';
import type pg from 'pg';
import type { Client } from '../../../src/client/index.ts';
import type * as Adapter from '../../../src/drivers/drizzle/index.ts';
import type { Repository } from './programs.ts';

/** Drizzle's timestamps in SQLite are numbers, whereas the table has text for Prisma. */
const timestamp = customType<{ data: Date; driverData: string }>({
  dataType: () => 'datetime',
  toDriver: date => date.toISOString(),
  fromDriver: stored => new Date(stored),
});

const SQLITE_TABLES = {
  project: sqliteTable('project', { id: integer().primaryKey(), name: text().notNull() }),
  issue: sqliteTable('issue', {
    id: integer().primaryKey(),
    projectId: integer().notNull(),
    title: text().notNull(),
    assignee: text(),
    priority: integer().notNull(),
    estimate: real().notNull(),
    isOpen: integer({ mode: 'boolean' }).notNull(),
    createdAt: timestamp().notNull(),
  }),
  comment: sqliteTable('comment', {
    id: integer().primaryKey(),
    issueId: integer().notNull(),
    author: text().notNull(),
    body: text().notNull(),
    likes: integer().notNull(),
  }),
};
type Tables = typeof SQLITE_TABLES;

const POSTGRES_TABLES: Record<keyof Tables, Table> = {
  project: pgCore.pgTable('project', { id: pgCore.serial().primaryKey(), name: pgCore.text().notNull() }),
  issue: pgCore.pgTable('issue', {
    id: pgCore.serial().primaryKey(),
    projectId: pgCore.integer().notNull(),
    title: pgCore.text().notNull(),
    assignee: pgCore.text(),
    priority: pgCore.integer().notNull(),
    estimate: pgCore.doublePrecision().notNull(),
    isOpen: pgCore.boolean().notNull(),
    createdAt: pgCore.timestamp().notNull(),
  }),
  comment: pgCore.pgTable('comment', {
    id: pgCore.serial().primaryKey(),
    issueId: pgCore.integer().notNull(),
    author: pgCore.text().notNull(),
    body: pgCore.text().notNull(),
    likes: pgCore.integer().notNull(),
  }),
};

function withRelations({ project, issue, comment }: Tables) {
  return {
    project,
    issue,
    comment,
    projectRelations: relations(project, ({ many }) => ({ issues: many(issue) })),
    issueRelations: relations(issue, ({ one, many }) => ({
      project: one(project, { fields: [issue.projectId], references: [project.id] }),
      comments: many(comment),
    })),
    commentRelations: relations(comment, ({ one }) => ({
      issue: one(issue, { fields: [comment.issueId], references: [issue.id] }),
    })),
  };
}
type Database = Adapter.DqliteDatabase<ReturnType<typeof withRelations>>;

function repositoryOf(db: Database, { project, issue, comment }: Tables): Repository {
  return {
    findIssue: async id => (await db.select().from(issue).where(eq(issue.id, id)))[0],
    listIssues: (afterId, limit) => db.select().from(issue).where(gt(issue.id, afterId)).orderBy(issue.id).limit(limit),
    findProject: id =>
      db.query.project.findFirst({
        where: eq(project.id, id),
        with: { issues: { orderBy: issue.id, with: { comments: { orderBy: comment.id } } } },
      }),
    addIssue: async values => (await db.insert(issue).values(values).returning())[0],
    addComments: comments => db.insert(comment).values(comments),
    addIssueWithComments: (values, comments) =>
      db.transaction(async tx => {
        const [added] = await tx.insert(issue).values(values).returning();
        await tx.insert(comment).values(comments.map(text => ({ ...text, issueId: added!.id })));
        return added;
      }),
  };
}

export function drizzleOnOurs({ drizzle }: typeof Adapter, client: Client): Repository {
  return repositoryOf(drizzle(client, { schema: withRelations(SQLITE_TABLES) }), SQLITE_TABLES);
}

export function drizzleOnTheirs(pool: pg.Pool): Repository {
  const tables = POSTGRES_TABLES as Tables;
  return repositoryOf(drizzleOnPostgres(pool, { schema: withRelations(tables) }) as unknown as Database, tables);
}
