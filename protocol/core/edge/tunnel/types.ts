// The inputs and effects of the client's side of a *tunnel* (machine.ts), which stands in for
// WebSockets on a network that blocks them. One long HTTP response, the *stream*, carries what
// several sockets receive, and everything that they send is a POST request.
//
// `socket` is a socket's number, which counts from 0 in the order of the `add` inputs. `key`
// authorizes our requests, and the edge sends it once the first socket has opened.

import type { TunnelEvent } from './events.ts'

/** The response to a `post`. */
export interface PostAnswer {
  readonly kind: 'answered'
  readonly socket: number
  readonly status: number
  /** 0 if the response names no delay. */
  readonly retryAfterMs: number
}

export type TunnelInput =
  /**
   * Opens a socket. `body` is JSON with the `path` and `subprotocols` that a WebSocket would have.
   * The edge must have opened the first socket before a second is added.
   */
  | { readonly kind: 'add'; readonly body: string }
  /** Queues an outgoing message. `line` is the result of `encodeEvent`, one line of JSON. */
  | { readonly kind: 'send'; readonly socket: number; readonly line: string }
  | { readonly kind: 'close'; readonly socket: number; readonly code: number }
  /** The headers of the stream have arrived. */
  | { readonly kind: 'streamStarted' }
  | { readonly kind: 'streamData'; readonly text: string }
  | PostAnswer
  /** The stream has ended or could not be opened, or a request has failed without a response. */
  | { readonly kind: 'broken' }
  /** The page is closing, or navigating away. */
  | { readonly kind: 'pageHidden' }
  /** The time that the machine has requested in `wakeAtMs` has come. */
  | { readonly kind: 'wake' }

export type TunnelRequest =
  /** Opens a socket other than the first. `body` is that of its `add` input. */
  | { readonly route: 'sockets'; readonly body: string }
  /** Carries the lines that a socket has queued. The last line may continue in the next request. */
  | { readonly route: 'events'; readonly body: string }

/** Send the request, and report its response as `answered`. */
export type PostEffect = TunnelRequest & {
  readonly kind: 'post'
  readonly socket: number
  readonly key: string
}

export type TunnelEffect =
  /** Starts the stream, and opens the first socket. `body` is that of its `add` input. */
  | { readonly kind: 'openStream'; readonly body: string }
  | PostEffect
  /** The socket has opened, received a message, or closed. Pass that on to its owner. */
  | { readonly kind: 'deliver'; readonly socket: number; readonly event: TunnelEvent }
  /** Closes all sockets with one request that outlives the page. */
  | { readonly kind: 'sayGoodbye'; readonly key: string }
  /** Abort the stream and all requests, and report the remaining sockets as broken. */
  | { readonly kind: 'end' }
