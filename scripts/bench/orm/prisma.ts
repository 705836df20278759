/** The application's queries in Prisma. Its client is generated for each run, so this file declares what it uses. */

import type { Repository } from './programs.ts';

type Model = Record<'findUnique' | 'findMany' | 'create' | 'createMany', (query: object) => PromiseLike<unknown>>;

export interface GeneratedClient {
  readonly PrismaClient: new (options: { adapter: unknown }) => Record<'project' | 'issue' | 'comment', Model>;
}

export function prismaOn({ PrismaClient }: GeneratedClient, adapter: unknown): Repository {
  const db = new PrismaClient({ adapter });
  const orderBy = { id: 'asc' };
  return {
    findIssue: id => db.issue.findUnique({ where: { id } }),
    listIssues: (afterId, take) => db.issue.findMany({ where: { id: { gt: afterId } }, orderBy, take }),
    findProject: id =>
      db.project.findUnique({ where: { id }, include: { issues: { orderBy, include: { comments: { orderBy } } } } }),
    addIssue: data => db.issue.create({ data }),
    addComments: data => db.comment.createMany({ data }),
    addIssueWithComments: (issue, comments) => db.issue.create({ data: { ...issue, comments: { create: comments } } }),
  };
}
