// Finds the ends of messages in the bytes that a WebSocket client sends to `waypost serve`.
//
// A message consists of one or more frames (RFC 6455, section 5.2). Each frame has:
//
//   1 byte           whether it is the final one of its message, and its opcode
//   1 byte           whether it has a mask, and the payload's length or a marker for a longer one
//   0, 2 or 8 bytes  that longer length, big-endian
//   0 or 4 bytes     the mask
//                    the payload

const FINAL_BIT = 0x80
const CONTROL_BIT = 0x08
const MASKED_BIT = 0x80
export const MASK_BYTES = 4
export const SHORT_LENGTH_BITS = 0x7f
export const LENGTH_IN_2_BYTES = 126
export const LENGTH_IN_8_BYTES = 127

/** An attacker could send a flood of empty frames, so the scanner allocates no memory. */
export class MessageScanner {
  /** What the next byte is part of. The mask and the payload together are the `body`. */
  #phase: 'firstByte' | 'secondByte' | 'longLength' | 'body' = 'firstByte'
  /** How many bytes of the long length, or of the body, are still to come. */
  #bytesLeftInPhase = 0
  #payloadBytes = 0
  #maskBytes = 0
  /** True from the first frame of a message until the header of its final one. */
  #expectsMoreFrames = false
  #frames = 0

  /** How many frames the unfinished message has so far. */
  get frames(): number {
    return this.#frames
  }

  /** Returns the offset just after the last message that ends in this chunk, or 0 if none does. */
  scan(chunk: Buffer): number {
    let lastMessageEnd = 0
    let offset = 0

    while (offset < chunk.length) {
      offset += this.#consume(chunk, offset)

      const isBetweenFrames = this.#phase === 'firstByte'
      if (isBetweenFrames && !this.#expectsMoreFrames) {
        lastMessageEnd = offset
        this.#frames = 0
      }
    }

    return lastMessageEnd
  }

  /** Returns how many bytes it has consumed. */
  #consume(chunk: Buffer, offset: number): number {
    switch (this.#phase) {
      case 'firstByte':
        this.#readFirstByte(chunk.readUInt8(offset))
        return 1

      case 'secondByte':
        this.#readSecondByte(chunk.readUInt8(offset))
        return 1

      case 'longLength':
        this.#readLengthByte(chunk.readUInt8(offset))
        return 1

      case 'body':
        return this.#skipBody(chunk.length - offset)
    }
  }

  #readFirstByte(byte: number): void {
    this.#frames++
    this.#phase = 'secondByte'

    // A control frame may come between two frames of a message, and does not end that message.
    if ((byte & CONTROL_BIT) === 0) {
      this.#expectsMoreFrames = (byte & FINAL_BIT) === 0
    }
  }

  #readSecondByte(byte: number): void {
    const shortLength = byte & SHORT_LENGTH_BITS
    this.#maskBytes = byte & MASKED_BIT ? MASK_BYTES : 0

    if (shortLength < LENGTH_IN_2_BYTES) {
      this.#payloadBytes = shortLength
      return this.#beginBody()
    }

    this.#phase = 'longLength'
    this.#bytesLeftInPhase = shortLength === LENGTH_IN_8_BYTES ? 8 : 2
    this.#payloadBytes = 0
  }

  #readLengthByte(byte: number): void {
    this.#payloadBytes = 256 * this.#payloadBytes + byte
    this.#bytesLeftInPhase--

    if (this.#bytesLeftInPhase === 0) {
      this.#beginBody()
    }
  }

  #beginBody(): void {
    this.#bytesLeftInPhase = this.#maskBytes + this.#payloadBytes
    this.#phase = this.#bytesLeftInPhase > 0 ? 'body' : 'firstByte'
  }

  #skipBody(availableBytes: number): number {
    const skippedBytes = Math.min(this.#bytesLeftInPhase, availableBytes)
    this.#bytesLeftInPhase -= skippedBytes

    if (this.#bytesLeftInPhase === 0) {
      this.#phase = 'firstByte'
    }

    return skippedBytes
  }
}
