// The inputs and effects of the client's side of a *tunnel* (machine.ts), which stands in for
// WebSockets on a network that blocks them. One long HTTP response, the *stream*, carries what
// several sockets receive, and everything that they send is a POST request.
//
// `socket` is a socket's number, which counts from 0 in the order of the `add` inputs. `key`
// authorizes our requests, and the edge sends it once the first socket has opened.

import type { TunnelEvent } from './events.ts'

export type TunnelInput =
  /** Opens a socket. The edge must have opened the first one before a second is added. */
  | { readonly kind: 'add'; readonly body: string }
  /** `line` is a message, encoded with `encodeEvent`. */
  | { readonly kind: 'send'; readonly socket: number; readonly line: string }
  | { readonly kind: 'close'; readonly socket: number; readonly code: number }
  /** The headers of the stream have arrived. */
  | { readonly kind: 'streamStarted' }
  | { readonly kind: 'streamData'; readonly text: string }
  /** The response to a `post`. `retryAfterMs` is 0 if it names no delay. */
  | {
      readonly kind: 'answered'
      readonly socket: number
      readonly status: number
      readonly retryAfterMs: number
    }
  /** The stream has ended or could not be opened, or a request has failed without a response. */
  | { readonly kind: 'broken' }
  | { readonly kind: 'pageHidden' }
  | { readonly kind: 'wake' }

/** A request to `sockets` opens a socket, and one to `events` carries what the socket sends. */
export interface TunnelRequest {
  readonly route: 'events' | 'sockets'
  readonly body: string
}

export type TunnelEffect =
  | { readonly kind: 'openStream'; readonly body: string }
  | ({ readonly kind: 'post'; readonly socket: number; readonly key: string } & TunnelRequest)
  | { readonly kind: 'deliver'; readonly socket: number; readonly event: TunnelEvent }
  /** Closes all sockets with one request that outlives the page. */
  | { readonly kind: 'sayGoodbye'; readonly key: string }
  /** Abort the stream and all requests, and report the remaining sockets as broken. */
  | { readonly kind: 'end' }
