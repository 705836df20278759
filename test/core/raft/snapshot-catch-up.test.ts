/** A leader that needs a lagging member for its quorum must not wait for the timeout of a snapshot, which is 30 s. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Scenario } from './scenario.ts';

/** Node 2 has committed entries up to 8 and is down. Node 3 needs the snapshot, and entry 9 needs node 3. */
const SETUP = [
  ...['nodes 3', 'campaign 1', 'stabilize'],
  ...['propose 1 6', 'drop 1>3', 'store 1', 'deliver 1>2', 'store 2', 'deliver 2>1'],
  ...['drop 1>3', 'deliver 1>2', 'store 2', 'deliver 2>1', 'drop'],
  ...['snapshot 1 6', 'propose 1', 'store 1', 'drop', 'unreachable 1 3'],
];
const HEARTBEAT = ['tick 1', 'drop 1>2', 'deliver 1>3', 'deliver 3>1'];
/** Node 3's disk takes four heartbeats for each write. */
const ROUND = [...HEARTBEAT, ...HEARTBEAT, ...HEARTBEAT, ...HEARTBEAT, 'store 3'];
/** These take 2 s. */
const STEPS = Array.from({ length: 5 }, () => ROUND).flat();

const FAULTS = {
  "the member's responses are lost": ['drop 3>1'],
  'the leader reconnects and sends a newer snapshot': ['snapshot 1 8', 'unreachable 1 3'],
};

for (const [name, fault] of Object.entries(FAULTS)) {
  test(`a member catches up promptly if, at any step, ${name}`, () => {
    for (let position = 0; position < 2 * ROUND.length; position++) {
      const scenario = new Scenario();
      scenario.run(SETUP);
      const output = scenario.run(STEPS.toSpliced(position, 0, ...fault));
      assert.match(output, /3 installs the snapshot/);
      assert.match(output, /1 commits 9/, `after a fault at step ${position}:\n${output}`);
    }
  });
}
