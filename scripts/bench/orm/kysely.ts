/** The application's queries in Kysely. */

import { Kysely, ParseJSONResultsPlugin, PostgresDialect, type Generated } from 'kysely';
import * as postgresHelpers from 'kysely/helpers/postgres';
import * as sqliteHelpers from 'kysely/helpers/sqlite';
import type pg from 'pg';
import type { Client } from '../../../src/client/index.ts';
import type * as Adapter from '../../../src/drivers/kysely/index.ts';
import type { NewComment, NewIssue } from './data.ts';
import type { Repository } from './programs.ts';

interface Tables {
  project: { id: Generated<number>; name: string };
  issue: NewIssue & { id: Generated<number> };
  comment: NewComment & { id: Generated<number> };
}

const ISSUE_COLUMNS = ['id', 'projectId', 'title', 'assignee', 'priority', 'estimate', 'isOpen', 'createdAt'] as const;
const COMMENT_COLUMNS = ['id', 'issueId', 'author', 'body', 'likes'] as const;

/** `jsonDb` parses the JSON in its results. */
function repositoryOf(db: Kysely<Tables>, jsonDb: Kysely<Tables>, { jsonArrayFrom }: typeof sqliteHelpers): Repository {
  const addIssue = (on: Kysely<Tables>, issue: NewIssue) =>
    on.insertInto('issue').values(issue).returningAll().executeTakeFirstOrThrow();
  return {
    findIssue: id => db.selectFrom('issue').selectAll().where('id', '=', id).executeTakeFirst(),
    listIssues: (afterId, limit) =>
      db.selectFrom('issue').selectAll().where('id', '>', afterId).orderBy('id').limit(limit).execute(),
    findProject: id =>
      jsonDb
        .selectFrom('project')
        .selectAll()
        .select(project =>
          jsonArrayFrom(
            project
              .selectFrom('issue')
              .select(ISSUE_COLUMNS)
              .select(issue =>
                jsonArrayFrom(
                  issue
                    .selectFrom('comment')
                    .select(COMMENT_COLUMNS)
                    .whereRef('comment.issueId', '=', 'issue.id')
                    .orderBy('comment.id'),
                ).as('comments'),
              )
              .whereRef('issue.projectId', '=', 'project.id')
              .orderBy('issue.id'),
          ).as('issues'),
        )
        .where('id', '=', id)
        .executeTakeFirst(),
    addIssue: issue => addIssue(db, issue),
    addComments: comments => db.insertInto('comment').values(comments).execute(),
    addIssueWithComments: (issue, comments) =>
      db.transaction().execute(async tx => {
        const added = await addIssue(tx, issue);
        const rows = comments.map(text => ({ ...text, issueId: added.id }));
        await tx.insertInto('comment').values(rows).execute();
        return added;
      }),
  };
}

export function kyselyOnOurs({ DqliteDialect }: typeof Adapter, client: Client): Repository {
  const db = new Kysely<Tables>({ dialect: new DqliteDialect(client) });
  return repositoryOf(db, db.withPlugin(new ParseJSONResultsPlugin()), sqliteHelpers);
}

export function kyselyOnTheirs(pool: pg.Pool): Repository {
  const db = new Kysely<Tables>({ dialect: new PostgresDialect({ pool }) });
  return repositoryOf(db, db, postgresHelpers);
}
