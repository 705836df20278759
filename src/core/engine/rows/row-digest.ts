/** A digest of the rows that a cursor has produced. It does not depend on how they were divided into messages. */

import type { Writer } from '../../../base/lib/bytes.ts';
import { Fingerprint } from '../../../base/lib/fingerprint.ts';
import type { RowWriter } from './row-encoder.ts';

export class RowDigest implements RowWriter {
  readonly #encoder: RowWriter;
  readonly fingerprint: Fingerprint = new Fingerprint();
  rows = 0;

  constructor(encoder: RowWriter) {
    this.#encoder = encoder;
  }

  get columnCount(): number {
    return this.#encoder.columnCount;
  }

  refresh(isStored: boolean, rows: number): void {
    this.#encoder.refresh(isStored, rows);
  }

  begin(writer: Writer): number {
    return this.#encoder.begin(writer);
  }

  writeRow(writer: Writer): void {
    const start = writer.offset;
    this.#encoder.writeRow(writer);
    this.fingerprint.add(writer.bytes, start, writer.offset);
    this.rows++;
  }

  end(writer: Writer, start: number, isLast: boolean): void {
    this.#encoder.end(writer, start, isLast);
  }
}
