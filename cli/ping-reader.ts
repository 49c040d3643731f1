// Finds the pings in the bytes that a WebSocket client sends, so that the gateway of a test edge
// can count them. Our pings are short text messages. The frame format is in RFC 6455, section 5.2.

import {
  LENGTH_IN_2_BYTES,
  LENGTH_IN_8_BYTES,
  MASK_BYTES,
  SHORT_LENGTH_BITS,
} from './websocket-frames.ts'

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
