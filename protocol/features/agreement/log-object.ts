// What the Worker needs in order to connect a peer to the Durable Object that stores a room's
// agreement: the object's name, and the header that tells the object who the peer is.

import { roomObjectName } from '../../core/base/names.ts'

/** Carries a `Caller` from the Worker to the object, as JSON. */
export const CALLER_HEADER = 'x-waypost-caller'

/** A peer whose identity the Worker has verified. */
export interface Caller {
  readonly peer: string
  readonly connectionId: string
  /** A keyed hash of the block of IP addresses that the peer is in. Empty if that is unknown. */
  readonly block: string
  /** The admission pass that was just issued to the peer. Empty if it needed no new one. */
  readonly pass: string
}

/**
 * Each password of a room has its own agreement. `passwordTag` is derived from the password, and is
 * empty if there is none.
 */
export function agreementObjectName(network: string, room: string, passwordTag: string): string {
  return roomObjectName(network, room, passwordTag)
}
