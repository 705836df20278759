/** Cuts a stream, which arrives in chunks of any size, into the pieces that its decoder asks for. */
export class StreamSplitter {
  readonly #take: (piece: Uint8Array) => void;
  /** Collects a piece that is split across chunks. */
  #buffer: Uint8Array;
  /** How many bytes of the next piece have arrived. */
  gathered = 0;
  /** The size of the next piece, set by `onPiece`. If it is 0 and more bytes follow, `onPiece` receives an empty piece. */
  wanted: number;
  /** The stream offset of the current or next piece. */
  offset = 0;

  /** `onPiece` receives each complete piece, which is valid only during the call. */
  constructor(wanted: number, maxSize: number, take: (piece: Uint8Array) => void) {
    this.wanted = wanted;
    this.#buffer = new Uint8Array(maxSize);
    this.#take = take;
  }

  /** Raises the maximum piece size. Must be called from `onPiece`. */
  grow(maxSize: number): void {
    this.#buffer = new Uint8Array(maxSize);
  }

  push(chunk: Uint8Array): void {
    let position = 0;
    while (position < chunk.length) {
      const part = chunk.subarray(position, position + this.wanted - this.gathered);
      position += part.length;
      let piece = part;
      if (part.length < this.wanted) {
        this.#buffer.set(part, this.gathered);
        this.gathered += part.length;
        if (this.gathered < this.wanted) return;
        piece = this.#buffer.subarray(0, this.wanted);
        this.gathered = 0;
      }
      this.#take(piece);
      this.offset += piece.length;
    }
  }
}
