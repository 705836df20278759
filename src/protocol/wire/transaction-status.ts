/** The transaction status in the header of a message (wire spec section 1.4). */

import { WORD_SIZE, type Writer } from '../../base/lib/bytes.ts';

/** `aborted`: the server has rolled the transaction back, and rejects statements until ROLLBACK. */
export type TransactionStatus = 'idle' | 'open' | 'aborted';

/** By code. 0 means that the message does not report the status. */
const STATUSES = [undefined, 'idle', 'open', 'aborted'] as const;
const STATUS_OFFSET = 6;

export const transactionStatusOf = (code: number): TransactionStatus | undefined => STATUSES[code];

/** Sets the status in the headers of the complete messages that `writer` contains, starting at offset `from`. */
export function setTransactionStatus({ view, offset }: Writer, status: TransactionStatus, from = 0): void {
  const code = STATUSES.indexOf(status);
  for (let start = from; start < offset; start += WORD_SIZE * (1 + view.getUint32(start, true))) {
    view.setUint8(start + STATUS_OFFSET, code);
  }
}
