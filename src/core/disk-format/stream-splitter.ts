/** Cuts a stream, which arrives in chunks of any size, into the pieces that its decoder asks for. */
export class StreamSplitter {
  readonly #onPiece: (piece: Uint8Array) => void;
  /** Collects a piece that is split across chunks. */
  #buffer: Uint8Array;
  /** How many bytes of the next piece have arrived. */
  bufferedBytes = 0;
  /** The size of the next piece, set by `onPiece`. If it is 0 and more bytes follow, `onPiece` receives an empty piece. */
  pieceSize: number;
  /** The stream offset of the current or next piece. */
  offset = 0;

  /** `onPiece` receives each complete piece, which is valid only during the call. */
  constructor(wanted: number, maxSize: number, onPiece: (piece: Uint8Array) => void) {
    this.pieceSize = wanted;
    this.#buffer = new Uint8Array(maxSize);
    this.#onPiece = onPiece;
  }

  /** Raises the maximum piece size. Must be called from `onPiece`. */
  grow(maxSize: number): void {
    this.#buffer = new Uint8Array(maxSize);
  }

  push(chunk: Uint8Array): void {
    let position = 0;
    while (position < chunk.length) {
      const part = chunk.subarray(position, position + this.pieceSize - this.bufferedBytes);
      position += part.length;
      let piece = part;
      if (part.length < this.pieceSize) {
        this.#buffer.set(part, this.bufferedBytes);
        this.bufferedBytes += part.length;
        if (this.bufferedBytes < this.pieceSize) return;
        piece = this.#buffer.subarray(0, this.pieceSize);
        this.bufferedBytes = 0;
      }
      this.#onPiece(piece);
      this.offset += piece.length;
    }
  }
}
