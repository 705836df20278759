import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Scheduler, simulatedHost, SimulatedNetwork, randomStreamFor } from '../base/simulation/index.ts';
import type { ReadEvidence } from '../protocol/wire/index.ts';
import { EvidenceSampler } from './evidence.ts';

/** A node that answers each question after `delayMs`. The term of an answer is the number of its question. */
class SlowNode {
  readonly scheduler = new Scheduler();
  readonly sampler: EvidenceSampler;
  delayMs = 1;
  outcome: 'evidence' | 'none' | 'error' = 'evidence';
  questions = 0;

  constructor() {
    const { scheduler } = this;
    const network = new SimulatedNetwork({ scheduler, random: randomStreamFor(1, 'network') });
    const { clock } = simulatedHost({ seed: 1, scheduler, network, machine: 'n1' });
    this.sampler = new EvidenceSampler(clock, 'n1:1', () => this.#answer(++this.questions));
  }

  async #answer(term: number): Promise<ReadEvidence | undefined> {
    await this.sleep(this.delayMs);
    if (this.outcome === 'error') throw new Error('the node has stopped');
    return this.outcome === 'none' ? undefined : { cluster: '', voter: 1n, leader: 2n, term, configurationIndex: 1 };
  }

  sleep(ms: number): Promise<void> {
    return new Promise(resolve => void this.scheduler.schedule(ms, resolve));
  }

  /** Resolves with the number of the question whose answer a new read gets. */
  async read(): Promise<number | undefined> {
    return (await this.sampler.sample())?.term;
  }
}

function nodeTest(name: string, work: (node: SlowNode) => Promise<void>): void {
  test(name, () => {
    const node = new SlowNode();
    return node.scheduler.run(work(node));
  });
}

nodeTest('reads that begin after a question was sent wait for the next one, and share it', async node => {
  assert.deepEqual(await Promise.all([node.read(), node.read(), node.read()]), [1, 2, 2]);
  assert.equal(await node.read(), 3);
});

nodeTest('a hung node delays only the first reads, and its late answer serves no later read', async node => {
  node.delayMs = 1000;
  assert.deepEqual(await Promise.all([node.read(), node.read()]), [undefined, undefined]);
  assert.ok(node.scheduler.nowMs < 3, `${node.scheduler.nowMs} ms`);
  await node.sleep(500);
  assert.equal(node.sampler.sample(), undefined);
  node.delayMs = 1;
  await node.sleep(500);
  assert.equal(await node.read(), 2);
});

for (const outcome of ['none', 'error'] as const) {
  nodeTest(`reads skip the node for a while after the outcome "${outcome}"`, async node => {
    assert.equal(await node.read(), 1);
    node.outcome = outcome;
    assert.equal(await node.read(), undefined);
    node.outcome = 'evidence';
    assert.equal(node.sampler.sample(), undefined);
    await node.sleep(251);
    assert.equal(await node.read(), 3);
  });
}

nodeTest('reads skip a node that keeps answering late', async node => {
  node.delayMs = 3;
  for (let i = 0; i < 20; i++) await Promise.all([node.read(), node.sleep(10)]);
  assert.equal(node.questions, 3);
});
