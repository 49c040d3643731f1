// The states, inputs and effects of a `ReconnectingSocket`, which keeps a socket to the edge open.
//
// Each `socket` field is the number of one connection attempt. A *pass* is the short-lived ticket
// that the edge requires for a socket, and a *challenge* is what a client signs to get one.

export type SocketState =
  | 'idle'
  /** Waiting for a pass, which may require a proof of work. */
  | 'admitting'
  | 'connecting'
  /** The edge accepted the socket. */
  | 'joined'
  /** Backing off before the next attempt. */
  | 'waiting'
  | 'ended'

/** The inputs that all machines with a socket to the edge have in common. */
export type SocketInput =
  /** Make the first connection attempt. */
  | { readonly kind: 'start' }
  /** The pass for the next socket, and the time at which to renew it. */
  | { readonly kind: 'pass'; readonly pass: string; readonly renewAtMs: number }
  /**
   * No pass could be obtained. If `isPermanent` is set, the machine gives up instead of retrying.
   */
  | { readonly kind: 'noPass'; readonly isPermanent: boolean }
  /** A text message, such as a pong, has arrived. */
  | { readonly kind: 'socketText'; readonly socket: number; readonly text: string }
  | {
      readonly kind: 'socketClosed'
      readonly socket: number
      readonly code: number
      /** The name of the refusal, optionally followed by a challenge. */
      readonly reason?: string
    }
  /**
   * This client has just abandoned another socket to the same object. The abandoned socket's
   * connection attempt may still reach the edge, which would then close this socket as superseded.
   */
  | { readonly kind: 'preceded' }
  /** The device has changed networks, or has woken from sleep. */
  | { readonly kind: 'networkChanged' }
  /** The client has switched to another edge, so this socket must be replaced even if it works. */
  | { readonly kind: 'moved' }
  /** Another connection on the same network has gone silent, so this socket may be dead too. */
  | { readonly kind: 'suspected' }

export type SocketEffect =
  /**
   * Obtain a pass, and respond with a `pass` or `noPass` input. The machine applies no timeout to
   * this step.
   */
  | { readonly kind: 'obtainPass' }
  /**
   * The edge has refused this pass. If the edge sent a `challenge`, use it to request the next
   * pass.
   */
  | { readonly kind: 'passRefused'; readonly pass: string; readonly challenge: string | undefined }
  /** `isLeaving` is false if we are only replacing the socket. */
  | { readonly kind: 'closeSocket'; readonly socket: number; readonly isLeaving: boolean }
  | { readonly kind: 'sendText'; readonly socket: number; readonly text: string }
  /** The socket was lost, and the next attempt is at `retryAtMs`. */
  | { readonly kind: 'interrupted'; readonly retryAtMs: number }

/** Why the machine has given up. Those without a comment are refusals by the edge. */
export type SocketEnd =
  /** No socket was accepted in time. */
  | 'unreachable'
  | 'superseded'
  | 'room-full'
  | 'version-mismatch'
  | 'blacklisted'
  | 'forbidden'
  | 'not-allowed'
  | 'identity-replaced'
  | 'identity-foreign'
  | 'device-removed'
  | 'bad-request'
  | 'too-large'
  /** The edge issued no pass. */
  | 'no-pass'
  /** The edge repeatedly refused our passes. */
  | 'pass-refused'
  /** Our pass belongs to another peer. */
  | 'pass-foreign'
  | 'pass-malformed'

/** The machine that uses the socket. It passes the effects on to its own host. */
export interface SocketOwner {
  /** Has the host carry out an effect. */
  emit(effect: SocketEffect): void
  /** Opens a new socket with this pass. */
  connect(socket: number, pass: string): void
  /**
   * Lets the owner replace a ping with another message that the edge answers immediately. Returns
   * true if the owner did so.
   */
  replacePing?(socket: number): boolean
  /** Requests a new pass over the socket. */
  requestPass(): void
  /** Called when a socket is lost, just before the `interrupted` effect. */
  onLost(nowMs: number): void
  /** Called last, when the machine gives up. */
  onEnded(reason: SocketEnd): void
}
