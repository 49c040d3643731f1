// Scans the bytes that a WebSocket client sends: for the ends of messages in `waypost serve`, and
// for pings in a test edge.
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
const MASK_BYTES = 4
const SHORT_LENGTH_BITS = 0x7f
const LENGTH_IN_2_BYTES = 126
const LENGTH_IN_8_BYTES = 127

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

// ---- pings --------------------------------------------------------------------------------------

// The gateway of a test edge counts pings, which are short text messages.

/** Maximum length of a text message that can be a ping. */
const PING_BYTES_MAX = 32
/** The first byte of a frame that holds a whole text message. */
const FINAL_TEXT_FRAME = 0x81

/** Returns a function that takes each chunk, and calls `onText` for each short text message. */
export function createShortTextReader(onText: (text: string) => void): (chunk: Buffer) => void {
  let bytes = Buffer.alloc(0)

  return (chunk) => {
    bytes = Buffer.concat([bytes, chunk])

    for (let frame = findFrame(bytes); frame !== undefined; frame = findFrame(bytes)) {
      const { mask, payload, frameBytes } = frame
      if (bytes[0] === FINAL_TEXT_FRAME && payload.length <= PING_BYTES_MAX) {
        const unmasked = payload.map((byte, index) => byte ^ mask.readUInt8(index % MASK_BYTES))
        onText(new TextDecoder().decode(unmasked))
      }

      bytes = bytes.subarray(frameBytes)
    }
  }
}

/** Returns the first frame in the bytes, or undefined if it has not arrived completely. */
function findFrame(bytes: Buffer) {
  const header = findLength(bytes)
  if (header === undefined) {
    return undefined
  }

  const payloadStart = header.maskStart + MASK_BYTES
  const frameBytes = payloadStart + header.payloadBytes
  if (bytes.length < frameBytes) {
    return undefined
  }

  const mask = bytes.subarray(header.maskStart, payloadStart)
  return { mask, payload: bytes.subarray(payloadStart, frameBytes), frameBytes }
}

/** The second byte holds a short length, or announces a longer one, which follows it. */
function findLength(bytes: Buffer): { payloadBytes: number; maskStart: number } | undefined {
  if (bytes.length < 2) {
    return undefined
  }

  const shortLength = bytes.readUInt8(1) & SHORT_LENGTH_BITS
  switch (shortLength) {
    case LENGTH_IN_2_BYTES:
      return bytes.length < 4 ? undefined : { payloadBytes: bytes.readUInt16BE(2), maskStart: 4 }

    case LENGTH_IN_8_BYTES:
      return bytes.length < 10
        ? undefined
        : { payloadBytes: Number(bytes.readBigUInt64BE(2)), maskStart: 10 }

    default:
      return { payloadBytes: shortLength, maskStart: 2 }
  }
}
