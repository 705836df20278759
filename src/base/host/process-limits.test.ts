import assert from 'node:assert/strict';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { test } from 'node:test';
import { nodejsHost } from './node.ts';
import { cpuLimit, memoryLimit } from './process-limits.ts';

function limitWith(files: Readonly<Record<string, string>>, limitOf = memoryLimit): number {
  const root = mkdtempSync(path.join(tmpdir(), 'dqlite-limit-'));
  try {
    for (const [name, text] of Object.entries(files)) {
      mkdirSync(path.dirname(path.join(root, name)), { recursive: true });
      writeFileSync(path.join(root, name), `${text}\n`);
    }
    return limitOf(root);
  } finally {
    rmSync(root, { recursive: true });
  }
}

const V2 = {
  'proc/self/cgroup': '0::/db.slice/node.service',
  'proc/self/mountinfo': '22 1 8:1 / / rw - ext4 /dev/sda1 rw\n30 22 0:26 / /cg rw shared:4 - cgroup2 cgroup2 rw',
  'cg/db.slice/node.service/memory.max': 'max',
  'cg/other.slice/memory.max': '1',
};

const V1 = {
  'proc/self/cgroup': '5:cpu,cpuacct:/other\n4:memory:/pods/pod/app\n0::/',
  'proc/self/mountinfo': [
    '31 22 0:27 / /cg/cpu rw - cgroup cgroup rw,cpu,cpuacct',
    '32 22 0:28 / /cg/memory rw - cgroup cgroup rw,memory',
    '33 22 0:29 / /cg/unified rw - cgroup2 cgroup2 rw',
  ].join('\n'),
  'cg/memory/pods/pod/app/memory.limit_in_bytes': '9223372036854771712',
};

test('finds no memory limit if the Linux limit files are missing or all limits are unlimited', () => {
  assert.equal(limitWith({}), Infinity);
  assert.equal(limitWith(V2), Infinity);
});

test('uses the lowest limit of a cgroup v2 and its ancestors', () => {
  assert.equal(limitWith({ ...V2, 'cg/db.slice/memory.max': '500' }), 500);
  assert.equal(
    limitWith({ ...V2, 'cg/db.slice/memory.max': '500', 'cg/db.slice/node.service/memory.high': '400' }),
    400,
  );
  assert.equal(limitWith({ ...V2, 'proc/self/cgroup': '0::/', 'cg/memory.max': '300' }), 300);
});

test('uses the limit of a cgroup v1 ancestor, even if a container cannot see the ancestor', () => {
  assert.equal(limitWith({ ...V1, 'cg/memory/pods/pod/memory.limit_in_bytes': '500' }), 500);
  const container = {
    'proc/self/cgroup': V1['proc/self/cgroup'],
    'proc/self/mountinfo': '32 22 0:28 /pods/pod/app /my\\040cg ro - cgroup cgroup rw,memory',
    'my cg/memory.limit_in_bytes': '900',
  };
  assert.equal(limitWith(container), 900);
  assert.equal(limitWith({ ...container, 'my cg/memory.stat': 'rss 5\nhierarchical_memory_limit 700' }), 700);
});

test('ignores a mount that does not contain the process', () => {
  const mount = '30 22 0:26 /db /cg rw - cgroup2 cgroup2 rw';
  assert.equal(limitWith({ ...V2, 'proc/self/mountinfo': mount, 'cg/memory.max': '1' }), Infinity);
  assert.equal(limitWith({ ...V2, 'proc/self/cgroup': '0::/../x', 'cg/memory.max': '1' }), Infinity);
});

test('uses the soft rlimits for data and address space, minus address space that is only reserved', () => {
  const limits = (data: string, space: string): Record<string, string> => ({
    'proc/self/limits': `Max data size   ${data}   9999999   bytes\nMax address space   ${space}   9999999   bytes`,
    'proc/self/status': 'VmSize:\t    300 kB\nVmRSS:\t    100 kB',
  });
  assert.equal(limitWith(limits('unlimited', 'unlimited')), Infinity);
  assert.equal(limitWith(limits('5000', 'unlimited')), 5000);
  assert.equal(limitWith(limits('unlimited', '1000000')), 1_000_000 - 200 * 1024);
});

test('returns the last resident size while the process has no free descriptor', t => {
  const memory = nodejsHost().memory!;
  const bytes = memory.residentBytes();
  t.mock.method(process.memoryUsage, 'rss', () => {
    throw new Error('EMFILE: too many open files, uv_resident_set_memory');
  });
  assert.equal(memory.residentBytes(), bytes);
});

test('rounds the lowest CPU quota of a cgroup and its ancestors up to whole cores', () => {
  const v2 = { ...V2, 'cg/db.slice/node.service/cpu.max': 'max 100000' };
  const v1 = { ...V1, 'cg/cpu/other/cpu.cfs_quota_us': '-1', 'cg/cpu/other/cpu.cfs_period_us': '50000' };
  for (const files of [{}, v1, v2]) assert.equal(limitWith(files, cpuLimit), Infinity);
  assert.equal(limitWith({ ...v2, 'cg/db.slice/cpu.max': '50000 100000', 'cg/cpu.max': '400000 100000' }, cpuLimit), 1);
  assert.equal(limitWith({ ...v1, 'cg/cpu/other/cpu.cfs_quota_us': '125000' }, cpuLimit), 3);
});
