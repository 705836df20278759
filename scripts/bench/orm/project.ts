/** The directory from which the instances of a side load their adapters and Prisma's generated client. */

import { cpSync, existsSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { CLIENTS, PRISMA, prismaGenerateCommand } from '../../../test/support/builds/packages.ts';
import { ROOT, RUNTIME_PARTS } from '../../../test/support/paths.ts';
import { output } from '../processes.ts';
import { newFolder } from '../servers.ts';
import type { Dialect } from './data.ts';

/** Drizzle and Kysely are the copies that the benchmark imports, so that the adapters share their classes. */
const PACKAGES = {
  'drizzle-orm': path.join(ROOT, 'node_modules/drizzle-orm'),
  kysely: path.join(ROOT, 'node_modules/kysely'),
  '@prisma': path.join(CLIENTS, 'node_modules', PRISMA),
};

/** Installs the build in `root` as a copy, because another checkout may not have the ORMs. Returns the directory. */
export async function createProject(directory: string, dialect: Dialect, root: string = ROOT): Promise<string> {
  if (!existsSync(path.join(PACKAGES['@prisma'], 'adapter-pg'))) {
    throw new Error("Prisma's adapters are not installed: npm ci --ignore-scripts --prefix test/interop/clients");
  }
  const project = newFolder(directory, 'project');
  const modules = path.join(project, 'node_modules');
  mkdirSync(modules);
  for (const [name, target] of Object.entries(PACKAGES)) symlinkSync(target, path.join(modules, name));
  const installed = path.join(modules, 'dqlite-node');
  // An earlier release may not have every part.
  const parts = RUNTIME_PARTS.filter(part => existsSync(path.join(root, part)));
  for (const part of parts) cpSync(path.join(root, part), path.join(installed, part), { recursive: true });
  const { dependencies } = JSON.parse(readFileSync(path.join(root, 'package.json'), 'utf8')) as {
    dependencies: object;
  };
  for (const name of Object.keys(dependencies)) {
    mkdirSync(path.dirname(path.join(modules, name)), { recursive: true });
    symlinkSync(path.join(root, 'node_modules', name), path.join(modules, name));
  }

  const schema = [
    'generator client {\n  provider = "prisma-client-js"\n  output = "generated"\n}',
    `datasource db {\n  provider = "${dialect}"\n}`,
    readFileSync(path.join(ROOT, 'scripts/bench/orm/schema.prisma'), 'utf8'),
  ];
  writeFileSync(path.join(project, 'schema.prisma'), schema.join('\n\n'));
  const { args, env } = prismaGenerateCommand(project, PRISMA);
  await output(process.execPath, args, env);
  return project;
}
