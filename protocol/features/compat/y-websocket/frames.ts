// Parses and builds the binary frames with which the edge stands in for a y-websocket server. Sync
// frames carry changes to a Yjs document, and awareness frames carry each client's short-lived
// state, such as its cursor. Numbers are varints, and a length precedes each byte string.

import { Reader, utf8, Writer } from '../../../core/base/formats/bytes.ts'
import { KIB } from '../../../core/base/units.ts'
import { AWARENESS_SOCKET_CLIENTS_MAX, Y_WEBSOCKET_LIMITS } from './limits.ts'

/**
 * Maximum size of an awareness state. Larger states are ignored, because all states are held in
 * memory.
 */
const AWARENESS_STATE_BYTES_MAX = 16 * KIB
/**
 * States with a larger clock are ignored. A client would continue counting from a forged clock, and
 * its frames would become malformed once the clock reached 2^53.
 */
const AWARENESS_CLOCK_MAX = 2 ** 32

const TYPE = { sync: 0, awareness: 1, query: 3 } as const
/**
 * The kinds of sync message, indexed by their number on the wire. Yjs calls the first two "step 1"
 * and "step 2".
 */
const SYNC_KINDS = ['state-vector', 'difference', 'update'] as const
type SyncKind = (typeof SYNC_KINDS)[number]

export interface AwarenessEntry {
  readonly client: number
  readonly clock: number
  /** JSON text, or null if the client has left. */
  readonly state: string | null
}

export type YjsFrame =
  | { readonly kind: SyncKind; readonly bytes: Uint8Array }
  | { readonly kind: 'awareness'; readonly entries: readonly AwarenessEntry[] }
  /** Asks for all awareness states. */
  | { readonly kind: 'query' }
  | { readonly kind: 'unknown' }

export const AWARENESS_QUERY = Uint8Array.of(TYPE.query)

/** Returns undefined if the frame is malformed. */
export function parseYjsFrame(frame: Uint8Array): YjsFrame | undefined {
  try {
    const reader = new Reader(frame)
    const type = readVarint(reader)
    if (type === TYPE.query) {
      return { kind: 'query' }
    }

    if (type === TYPE.awareness) {
      return { kind: 'awareness', entries: readEntries(new Reader(readBytes(reader))) }
    }

    // Other Yjs providers define additional message types.
    if (type !== TYPE.sync) {
      return { kind: 'unknown' }
    }

    const kind = SYNC_KINDS[readVarint(reader)]
    return kind && { kind, bytes: readBytes(reader) }
  } catch {
    return undefined
  }
}

export function syncFrame(kind: SyncKind, bytes: Uint8Array): Uint8Array<ArrayBuffer> {
  return writeBytes(new Writer().u8(TYPE.sync).u8(SYNC_KINDS.indexOf(kind)), bytes).done()
}

export function awarenessFrame(entries: readonly AwarenessEntry[]): Uint8Array<ArrayBuffer> {
  const body = writeVarint(new Writer(), entries.length)
  for (const { client, clock, state } of entries) {
    writeVarint(body, client)
    writeVarint(body, clock)
    writeBytes(body, utf8(state ?? 'null'))
  }

  return writeBytes(new Writer().u8(TYPE.awareness), body.done()).done()
}

function readEntries(reader: Reader): readonly AwarenessEntry[] {
  const count = readVarint(reader)
  if (count > Y_WEBSOCKET_LIMITS.socketsMax * AWARENESS_SOCKET_CLIENTS_MAX) {
    throw new RangeError('too many awareness entries')
  }

  const entries: AwarenessEntry[] = []
  for (let i = 0; i < count; i++) {
    const client = readVarint(reader)
    const clock = readVarint(reader)
    const length = readVarint(reader)
    const text = reader.text(length)

    const isWithinLimits = length <= AWARENESS_STATE_BYTES_MAX && clock <= AWARENESS_CLOCK_MAX
    if (isWithinLimits) {
      // Parsing also rejects invalid JSON, which would throw in every client that receives it.
      const hasLeft = JSON.parse(text) === null
      entries.push({ client, clock, state: hasLeft ? null : text })
    }
  }

  return entries
}

/** Each byte holds seven bits, lowest first. Its high bit is set if another byte follows. */
function readVarint(reader: Reader): number {
  let value = 0
  for (let factor = 1; factor < Number.MAX_SAFE_INTEGER; factor *= 128) {
    const byte = reader.u8()
    value += (byte % 128) * factor

    if (byte < 128 && Number.isSafeInteger(value)) {
      return value
    }
  }

  throw new RangeError('the varint is too large')
}

function readBytes(reader: Reader): Uint8Array {
  return reader.bytes(readVarint(reader))
}

function writeVarint(writer: Writer, value: number): Writer {
  let rest = value
  while (rest >= 128) {
    writer.u8(128 + (rest % 128))
    rest = Math.floor(rest / 128)
  }

  return writer.u8(rest)
}

function writeBytes(writer: Writer, bytes: Uint8Array): Writer {
  return writeVarint(writer, bytes.length).bytes(bytes)
}
