// The wire format of a tunnel, which carries sockets over HTTP for clients whose network blocks
// WebSockets. The edge streams events in one long response, and the client sends its own in POST
// requests. In both directions, each event is one line of JSON.
//
// A tunnel can carry several sockets, which the client numbers from 0. The edge puts the socket's
// number into each event. The client puts it into each request's Authorization header, after the
// key that the edge has issued for this tunnel.

import { fromBase64url, toBase64url } from '../../base/formats/encoding.ts'
import { parseJsonFields } from '../../base/formats/parsing.ts'
import { KIB, MIB } from '../../base/units.ts'

/**
 * The maximum length of one event, enough for a 1.5 MiB message in base64url. A longer event closes
 * its socket.
 */
export const TUNNEL_EVENT_LENGTH_MAX = 2 * MIB
/** The maximum length of one request from the client. Longer text continues in the next request. */
export const TUNNEL_POST_LENGTH_MAX = 256 * KIB
/**
 * Maximum number of bytes buffered by all tunnels of an isolate. Beyond that, the edge closes the
 * tunnel that has been lagging the longest.
 */
export const TUNNELS_BUFFERED_MAX = 16 * MIB
/**
 * How many sockets a tunnel opens in its lifetime. After that, the client starts another tunnel.
 * All of them belong to one request of the Worker, which may make 50 subrequests on the Free plan,
 * and an `authorize` hook or a trace may need one for each socket.
 */
export const TUNNEL_SOCKETS_MAX = 24
/**
 * How long after its start a tunnel may open further sockets. A tunnel keeps running the code and
 * settings that it started with, so without this limit it could admit sockets under the old rules
 * long after a deploy.
 */
export const TUNNEL_ADMISSION_PERIOD_MS = 300_000
/**
 * When a page closes, it sends this word in place of a socket's number, which closes all sockets of
 * its tunnel with one request.
 */
export const GOODBYE = 'goodbye'
/**
 * How often an idle tunnel sends a heartbeat. workerd notices that a client is gone only when a
 * write fails, and the client replaces a tunnel that has gone silent.
 */
export const TUNNEL_HEARTBEAT_MS = 3_000

/** The event of a socket that has broken. Clients reconnect after it. */
export const BROKEN = { code: 1006, reason: '' }

/** The edge has opened the socket. The client includes this key in every request. */
type OpenedEvent = { readonly key: string }
/** A message on the socket, in either direction. */
type DataEvent = { readonly message: string | Uint8Array }
type ClosedEvent = { readonly code: number; readonly reason: string }
type SocketEvent = OpenedEvent | DataEvent | ClosedEvent

export type TunnelEvent = SocketEvent & { readonly socket?: number }

export const isOpenedEvent = (event: TunnelEvent): event is OpenedEvent => 'key' in event
export const isClosedEvent = (event: TunnelEvent): event is ClosedEvent => 'code' in event

export function encodeEvent(event: TunnelEvent): string {
  // JSON has no bytes, so a binary message travels as base64url in a field of its own.
  if ('message' in event && typeof event.message !== 'string') {
    return toLine({ socket: event.socket, bytes: toBase64url(event.message) })
  }

  return toLine(event)
}

function toLine(fields: object): string {
  return `${JSON.stringify(fields)}\n`
}

/** Returns undefined if the line is malformed. */
export function decodeEvent(line: string): TunnelEvent | undefined {
  const { socket, key, message, bytes, code, reason } = parseJsonFields(line) ?? {}
  const socketField = typeof socket === 'number' ? { socket } : {}

  if (typeof key === 'string') {
    return { ...socketField, key }
  }

  if (typeof message === 'string') {
    return { ...socketField, message }
  }

  if (typeof code === 'number' && typeof reason === 'string') {
    return { ...socketField, code, reason }
  }

  const decoded = typeof bytes === 'string' ? fromBase64url(bytes) : undefined
  return decoded === undefined ? undefined : { ...socketField, message: decoded }
}

/** Splits text into lines, however it was chunked. */
export class LineSplitter {
  #partialLine = ''

  /** The length of the incomplete line that is currently buffered. */
  get bufferedLength(): number {
    return this.#partialLine.length
  }

  push(text: string): readonly string[] {
    const lines = text.split('\n')

    // The first piece completes the buffered line, and the last piece begins a new one.
    lines[0] = this.#partialLine + lines[0]
    this.#partialLine = lines.pop() ?? ''

    return lines
  }

  clear(): void {
    this.#partialLine = ''
  }
}
