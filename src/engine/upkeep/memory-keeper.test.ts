import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Clock, Logger } from '../../host/types.ts';
import { PAGE_SIZE, PageSlabs, PageStore } from '../../pages/index.ts';
import { databasesFull } from '../../sqlite/index.ts';
import { MemoryKeeper } from './memory-keeper.ts';
import { defaultEngineOptions } from '../options.ts';

const MIB = 1024 * 1024;

function world(limits: { readonly maxMemoryBytes: number; readonly maxDatabaseBytes?: number }) {
  const slabs = new PageSlabs();
  const store = new PageStore(slabs);
  let nowMs = 0;
  let look = (): void => {};
  const clock = {
    monotonicMs: () => nowMs,
    setTimer: (_ms: number, callback: () => void) => {
      look = callback;
      return { cancel: () => (look = () => {}) };
    },
  } as unknown as Clock;
  const warnings: string[] = [];
  const logger = { warn: (_fields: object, message: string) => void warnings.push(message) } as unknown as Logger;
  const memory = {
    /** The memory of the process beside the pages. */
    otherBytes: 100 * MIB,
    garbageBytes: 0,
    residentBytes: () => memory.otherBytes + memory.garbageBytes + slabs.heldBytes,
    collect: () => void (memory.garbageBytes = 0),
  };
  const options = { ...defaultEngineOptions, ...limits };
  const keeper = new MemoryKeeper(
    { clock, slabs, databases: new Map(), options, readRunners: undefined, writeRunners: undefined },
    memory,
    logger,
  );
  keeper.start();
  const pass = (): void => {
    nowMs += 1000;
    look();
  };
  /** Whether the database may grow by so many bytes. */
  const mayGrow = (bytes: number): boolean => store.mayHave(store.size + bytes / PAGE_SIZE);
  return { slabs, store, memory, warnings, keeper, pass, mayGrow };
}

test('databases may grow by the memory that is left, and by free pages', () => {
  const { slabs, memory, warnings, pass, mayGrow } = world({ maxMemoryBytes: 200 * MIB });
  assert.deepEqual([mayGrow(99 * MIB), mayGrow(101 * MIB)], [true, false]);
  memory.otherBytes += 50 * MIB;
  pass();
  assert.deepEqual([mayGrow(49 * MIB), mayGrow(51 * MIB)], [true, false]);
  const images = Array.from({ length: (50 * MIB) / PAGE_SIZE }, () => slabs.allocate());
  pass();
  assert.deepEqual([mayGrow(0), mayGrow(MIB)], [true, false]);
  for (const image of images) slabs.free(image);
  pass();
  assert.ok(mayGrow(49 * MIB));
  assert.equal(warnings.length, 1);
});

test('a full memory is told once, with an error that names the limit; garbage does not count', () => {
  const { store, memory, warnings, keeper, pass, mayGrow } = world({ maxMemoryBytes: 200 * MIB });
  memory.garbageBytes = 150 * MIB;
  pass();
  assert.ok(mayGrow(90 * MIB));
  for (const otherBytes of [201, 199, 201, 230]) {
    memory.otherBytes = otherBytes * MIB;
    pass();
  }
  assert.ok(!mayGrow(PAGE_SIZE));
  assert.match(databasesFull(store), /has reached its memory limit of 209715200 bytes \(maxMemoryBytes\)/);
  assert.deepEqual(
    warnings.map(text => text.slice(0, 18)),
    ['the memory is full'],
  );
  memory.otherBytes = 100 * MIB;
  pass();
  assert.ok(mayGrow(90 * MIB));
  keeper.close();
  memory.otherBytes = 300 * MIB;
  pass();
  assert.equal(warnings.length, 1);
});

test('of two limits the lower one holds, and 0 is none', () => {
  const both = world({ maxMemoryBytes: 200 * MIB, maxDatabaseBytes: 50 * MIB });
  assert.deepEqual([both.mayGrow(49 * MIB), both.mayGrow(51 * MIB)], [true, false]);
  assert.match(databasesFull(both.store), /would exceed 52428800 bytes \(maxDatabaseBytes\)/);
  assert.ok(world({ maxMemoryBytes: 0 }).mayGrow(2 ** 40));
});
