/** Cuts a stream, which arrives in chunks of any size, into the pieces that its decoder asks for. */
export class StreamSplitter {
  readonly #take: (piece: Uint8Array) => void;
  /** The beginning of a piece that did not arrive as a whole. */
  #buffer: Uint8Array;
  /** How many bytes of the next piece have arrived. */
  gathered = 0;
  /** The size of the next piece. `take` sets it. With 0, `take` gets an empty piece if more bytes follow. */
  wanted: number;
  /** The offset in the stream of the piece that `take` has or gets next. */
  offset = 0;

  /** `take` gets each complete piece, which is valid only during the call. */
  constructor(wanted: number, maxSize: number, take: (piece: Uint8Array) => void) {
    this.wanted = wanted;
    this.#buffer = new Uint8Array(maxSize);
    this.#take = take;
  }

  /** Allows larger pieces. Must be called from `take`. */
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
