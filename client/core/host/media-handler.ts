// The interface between the core and the feature that carries a room's audio and video.

import type { To } from '../api.ts'
import type { Endpoint } from '../base/types.ts'

/** Implemented by the feature. */
export interface MediaHandler {
  /** Sends a stream to a peer, or to everyone in the room, also to those who come later. Resolves to a function that ends it. */
  share(room: MediaRoom, stream: MediaStream, to: To | undefined): Promise<() => void>
  membersChanged(): void
  /** Returns true while sound or pictures travel to or from a peer. */
  hasCall(): boolean
}

/** A room that the application is in. Implemented by the core. */
export interface MediaRoom {
  readonly room: string
  readonly everyone: readonly Endpoint[]
  /** Gives the application a member's stream. `ended` resolves when nothing more comes. */
  receiveMedia(from: Endpoint, stream: MediaStream, ended: Promise<void>): void
}

export type RoomOf = (name: string) => MediaRoom | undefined
