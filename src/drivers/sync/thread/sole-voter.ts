/** Tracks whether this thread's node is the leader and the only voter. Its replica then has every acknowledged write. */

import type { Node } from '../../../node/index.ts';
import { runningNodeOf } from '../../../node/node.ts';

export class SoleVoterMonitor {
  readonly #publish: (isSoleVoter: boolean) => void;
  #isWatching = false;

  constructor(publish: (isSoleVoter: boolean) => void) {
    this.#publish = publish;
  }

  /** Publishes the node's current state. It is withdrawn at the node's next event. */
  update(node: Node): void {
    if (!this.#isWatching) void this.#watch(node);
    const { isLeader, configuration } = runningNodeOf(node).state;
    this.#publish(isLeader && configuration.servers.every(({ id, role }) => (role === 'voter') === (id === node.id)));
  }

  /**
   * An event arrives in a microtask, so before the node handles another message. That is early enough, because a second
   * voter cannot become the leader without further messages from this node.
   */
  async #watch(node: Node): Promise<void> {
    this.#isWatching = true;
    for await (const _event of runningNodeOf(node).events()) this.#publish(false);
    this.#publish(false);
  }
}
