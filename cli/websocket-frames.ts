// Reads the WebSocket frames that pass through one of our proxies.
// `MessageScanner` finds the ends of messages for `waypost serve`, and `createShortTextReader`
// finds pings for the gateway of test edges.

// The frame format is in RFC 6455, section 5.2.
const FINAL = 0x80
const CONTROL = 0x08
const MASKED = 0x80
const MASK_BYTES = 4
const LENGTH_BITS = 0x7f
const LENGTH_IN_2_BYTES = 126
const LENGTH_IN_8_BYTES = 127

/** Maximum length of a text message that can be a ping. */
const PING_BYTES_MAX = 32
/** The first byte of a WebSocket frame that holds a whole text message. */
const FINAL_TEXT_FRAME = 0x81

/** Finds the ends of messages in the bytes that a client sends. */
export class MessageScanner {
  /** Our position in a frame's header, and where its length field and the header itself end. */
  #headerIndex = 0
  #lengthEnd = 0
  #headerEnd = 0
  #payloadBytesRemaining = 0
  /** True from the first fragment of a message until the header of its last one. */
  #expectsFragment = false
  #frames = 0

  /** How many frames the unfinished message has so far. */
  get frames(): number {
    return this.#frames
  }

  /** Returns how many leading bytes of the chunk complete a message, which may be none. */
  scan(chunk: Buffer): number {
    let completeBytes = 0

    for (let index = 0; index < chunk.length; ) {
      const isInPayload = this.#headerIndex === 0 && this.#payloadBytesRemaining > 0
      if (isInPayload) {
        const skipped = Math.min(this.#payloadBytesRemaining, chunk.length - index)
        this.#payloadBytesRemaining -= skipped
        index += skipped
      } else {
        this.#readHeader(chunk.readUInt8(index))
        index++
      }

      const isBetweenFrames = this.#headerIndex === 0 && this.#payloadBytesRemaining === 0
      if (isBetweenFrames && !this.#expectsFragment) {
        completeBytes = index
        this.#frames = 0
      }
    }

    return completeBytes
  }

  /** An attacker could send a flood of empty frames, so this must not allocate memory. */
  #readHeader(byte: number): void {
    const index = this.#headerIndex++

    if (index === 0) {
      this.#frames++

      // A control frame may come between two fragments, and does not end their message.
      if ((byte & CONTROL) === 0) {
        this.#expectsFragment = (byte & FINAL) === 0
      }

      return
    }

    // The second byte holds a short length, or announces a longer one, which follows big-endian.
    if (index === 1) {
      const lengthBytes = extraLengthBytes(byte & LENGTH_BITS)
      this.#payloadBytesRemaining = lengthBytes === 0 ? byte & LENGTH_BITS : 0
      this.#lengthEnd = 2 + lengthBytes
      this.#headerEnd = this.#lengthEnd + (byte & MASKED ? MASK_BYTES : 0)
    } else if (index < this.#lengthEnd) {
      this.#payloadBytesRemaining = 256 * this.#payloadBytesRemaining + byte
    }

    if (this.#headerIndex === this.#headerEnd) {
      this.#headerIndex = 0
    }
  }
}

/** Returns the size of the length field that follows a header's second byte. */
function extraLengthBytes(shortLength: number): number {
  if (shortLength === LENGTH_IN_8_BYTES) {
    return 8
  }

  return shortLength === LENGTH_IN_2_BYTES ? 2 : 0
}

/**
 * Returns a reader for the bytes that a WebSocket client sends (RFC 6455, section 5.2). The reader
 * calls `onText` for each short text message.
 */
export function createShortTextReader(onText: (text: string) => void): (chunk: Buffer) => void {
  let bytes = Buffer.alloc(0)

  return (chunk) => {
    bytes = Buffer.concat([bytes, chunk])

    for (let frame = parseFrame(bytes); frame !== undefined; frame = parseFrame(bytes)) {
      const { mask, payload, length } = frame
      if (bytes[0] === FINAL_TEXT_FRAME && payload.length <= PING_BYTES_MAX) {
        const unmasked = payload.map((byte, index) => byte ^ mask.readUInt8(index % MASK_BYTES))
        onText(new TextDecoder().decode(unmasked))
      }

      bytes = bytes.subarray(length)
    }
  }
}

/** Returns the first frame in the bytes, or undefined if it has not arrived completely. */
function parseFrame(bytes: Buffer) {
  if (bytes.length < 2) {
    return undefined
  }

  const shortLength = bytes.readUInt8(1) & LENGTH_BITS
  const maskStart = 2 + extraLengthBytes(shortLength)
  const payloadStart = maskStart + MASK_BYTES
  if (bytes.length < payloadStart) {
    return undefined
  }

  // A length of eight bytes always begins with four zeros, because messages are far below 4 GiB.
  const fieldBytes = Math.min(4, maskStart - 2)
  const payloadBytes =
    fieldBytes === 0 ? shortLength : bytes.readUIntBE(maskStart - fieldBytes, fieldBytes)
  const length = payloadStart + payloadBytes
  if (bytes.length < length) {
    return undefined
  }

  const mask = bytes.subarray(maskStart, payloadStart)
  return { mask, payload: bytes.subarray(payloadStart, length), length }
}
