/** Handles WITNESS and WITNESSSYNC (wire spec sections 3.50 and 3.51). */

import { MEMBER_IDENTITY } from '../engine/index.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { SQLITE_ERROR, SQLITE_PERM } from '../../base/lib/sqlite-codes.ts';
import { witnessLocationError } from '../../base/lib/witness-location.ts';
import type { RequestFailure, GatewayNode, Requester, Respond } from './gateway-node.ts';

/** The members of the node that the witness requests use. `witness` is undefined if the node serves a restore point. */
export interface WitnessNode extends Pick<GatewayNode, 'engine'> {
  readonly witness?: {
    /** Sets or moves the witness, or turns it off. Rejects with the reason. */
    set(location: string | undefined): Promise<void>;
    /** Responds to another member's WITNESSSYNC request. Never rejects. */
    answer(json: string): Promise<string>;
  };
}

const UNSUPPORTED: RequestFailure = { code: SQLITE_ERROR, message: 'this server does not support a witness' };

/** Sets or moves the witness. An empty location turns it off. The client must be an administrator. */
export function setWitness(
  { engine, witness }: WitnessNode,
  location: string,
  finished: (error?: RequestFailure) => void,
): void {
  if (witness === undefined) return finished(UNSUPPORTED);
  const invalid = location === '' ? undefined : witnessLocationError(location);
  if (invalid !== undefined) return finished({ code: SQLITE_ERROR, message: invalid });
  // Confirm leadership first, so that a follower responds with "not leader" and the client retries on the leader.
  return engine.whenSendable(refusal => {
    if (refusal !== undefined) return finished(refusal);
    witness.set(location || undefined).then(
      () => finished(),
      (error: unknown) => {
        const hint = error instanceof DqliteError && error.hint !== undefined ? `: ${error.hint}` : '';
        finished({ code: SQLITE_ERROR, message: messageOf(error) + hint });
      },
    );
  });
}

export function handleWitnessSync({ witness }: WitnessNode, json: string, { user }: Requester, respond: Respond): void {
  if (user !== MEMBER_IDENTITY) return respond({ code: SQLITE_PERM, message: 'only members can send WITNESSSYNC' });
  if (witness === undefined) return respond(UNSUPPORTED);
  void witness.answer(json).then(answer => respond({ kind: 'report', json: answer }));
}
