// The wire format of a tunnel, which carries a socket over HTTP. In both directions, each socket
// event is one line of JSON.

import { fromBase64url, toBase64url } from '../../base/encoding.ts'
import { parseJsonFields } from '../../base/json.ts'
import { KIB, MIB } from '../../base/units.ts'

/**
 * The maximum length of one event, enough for a 1.5 MiB message in base64url. A longer event closes
 * the tunnel.
 */
export const TUNNEL_EVENT_LENGTH_MAX = 2 * MIB
/** The maximum length of one request from the client. Longer text continues in the next request. */
export const TUNNEL_POST_LENGTH_MAX = 256 * KIB
/**
 * Maximum number of bytes buffered by all tunnels of an isolate. Beyond that, the edge closes the
 * tunnel that has been lagging the longest.
 */
export const TUNNELS_HELD_MAX = 16 * MIB

export type TunnelEvent =
  /** The first event that the edge sends. The client includes this key in every request. */
  | { readonly key: string }
  | { readonly message: string | Uint8Array }
  | { readonly code: number; readonly reason: string }

export function encodeEvent(event: TunnelEvent): string {
  const isBinary = 'message' in event && typeof event.message !== 'string'
  return `${JSON.stringify(isBinary ? { bytes: toBase64url(event.message as Uint8Array) } : event)}\n`
}

/** Returns undefined if the line is malformed. */
export function decodeEvent(line: string): TunnelEvent | undefined {
  const { key, message, bytes, code, reason } = parseJsonFields(line) ?? {}
  if (typeof key === 'string') return { key }
  if (typeof message === 'string') return { message }
  if (typeof code === 'number' && typeof reason === 'string') return { code, reason }
  const decoded = typeof bytes === 'string' ? fromBase64url(bytes) : undefined
  return decoded && { message: decoded }
}

/** Splits text into lines, however it was chunked. */
export class LineSplitter {
  #rest = ''

  /** The length of the incomplete line that is currently buffered. */
  get held(): number {
    return this.#rest.length
  }

  push(text: string): readonly string[] {
    const lines = text.split('\n')
    lines[0] = this.#rest + lines[0]
    this.#rest = lines.pop() ?? ''
    return lines
  }

  clear(): void {
    this.#rest = ''
  }
}
