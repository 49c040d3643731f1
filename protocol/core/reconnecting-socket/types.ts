// The states, inputs and effects of a `ReconnectingSocket`, which keeps a socket to the edge open.
//
// Three layers work together. The `ReconnectingSocket` decides when to connect. Its *owner*, such
// as a room's state machine, knows which frames to send. The owner's *host* does the actual I/O.
//
// Each `socket` field is the number of one connection attempt.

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

/** The inputs that every owner passes on from its host. */
export type SocketInput =
  /** Make the first connection attempt. */
  | { readonly kind: 'start' }
  /** The pass for the next socket, and the time at which to renew it. */
  | { readonly kind: 'pass'; readonly pass: string; readonly renewAtMs: number }
  /**
   * No pass could be obtained. If `isPermanent` is set, we give up instead of retrying.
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
   * This client has just abandoned another socket to the same room. That one may still reach the
   * edge, which would then close ours as `superseded`. If so, we reconnect instead of giving up.
   */
  | { readonly kind: 'socketAbandoned' }
  /** The device has changed networks, or has woken from sleep. */
  | { readonly kind: 'networkChanged' }
  /** The client has switched to another edge, so this socket must be replaced even if it works. */
  | { readonly kind: 'edgeSwitched' }
  /** Another connection on the same network has gone silent, so this socket may be dead too. */
  | { readonly kind: 'mayBeDead' }

/** What the host must do. The owner passes these on unchanged. */
export type SocketEffect =
  /**
   * Obtain a pass, and respond with a `pass` or `noPass` input. This step has no timeout.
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
  /** The socket was lost, and another attempt will follow. */
  | { readonly kind: 'interrupted' }

/** The edge's reasons for closing a socket after which there is no point in retrying. */
export type FinalRefusal =
  /** The same client has opened a newer socket, or another device has taken over the mailbox. */
  | 'superseded'
  | 'room-full'
  | 'version-mismatch'
  /** The peer is banned. */
  | 'blacklisted'
  /** The deployment does not allow the page's origin, its country or its network. */
  | 'forbidden'
  /** The application does not admit this user. */
  | 'not-allowed'
  | 'identity-replaced'
  /** Our identity belongs to another user than the one who is logged in. */
  | 'identity-foreign'
  | 'device-removed'
  | 'bad-request'
  | 'too-large'
  /** Our pass belongs to another peer or network. */
  | 'pass-foreign'
  | 'pass-malformed'

/** Why a `ReconnectingSocket` has given up. */
export type SocketEnd =
  | FinalRefusal
  /** No socket was accepted in time. */
  | 'unreachable'
  /** No pass could be obtained. */
  | 'no-pass'
  /** The edge repeatedly refused our passes. */
  | 'pass-refused'

/**
 * Whatever needs the owner's own frames or state is a method here. The rest is a `SocketEffect`.
 */
export interface SocketOwner {
  emit(effect: SocketEffect): void
  /** Opens a new socket with this pass. */
  connect(socket: number, pass: string): void
  /**
   * Lets the owner replace a ping with another message that the edge answers immediately. Returns
   * true if the owner did so.
   */
  trySendOwnPing?(socket: number): boolean
  /** Asks for the next pass over the open socket, shortly before the current one expires. */
  renewPass(): void
  /** Called when a socket is lost, just before the `interrupted` effect. */
  onLost(nowMs: number): void
  /** Called last, when the `ReconnectingSocket` gives up. */
  onEnded(reason: SocketEnd): void
}
