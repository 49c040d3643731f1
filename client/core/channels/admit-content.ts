// Decides whether a room accepts a stream or a call from an endpoint.

import { DENIED, type Rejection } from '../../../protocol/core/wire/frame-registry.ts'
import { lacks } from '../../../protocol/rooms/client/roster.ts'
import type { Fields, RoomPeer } from '../api.ts'
import type { Endpoint } from '../base/endpoint.ts'

interface AdmittedSender {
  readonly member: Endpoint
  /** The object by which the application knows the member. */
  readonly snapshot: RoomPeer<object>
}

/**
 * An incoming message, stream or call for a room. It can arrive before the edge has announced its
 * sender as a member, so the room may hold it, and later calls either `proceed` or `reject`.
 */
export interface IncomingItem {
  readonly from: Endpoint
  /** How many bytes it counts against the room's limit while it waits. */
  readonly size: number
  /** True if it must also wait until the application has had the sender's `join` event. */
  readonly waitsForJoinEvent: boolean
  /** True if the edge is known to have listed the sender, even if it has left since. */
  readonly wasListed?: boolean
  /** Returns true if the sender has joined again, and the edge has not told us yet. */
  isOfLaterStay?(): boolean
  proceed(sender: AdmittedSender): void
  reject(reason: Rejection): void
}

/** The parts of the application's room that know who is a member. */
export interface AdmittingRoom {
  readonly members: { readonly current: readonly Endpoint[] }
  admit(item: IncomingItem): void
}

/** Calls `receive` for a stream or a call once its sender is a member with the right to send. */
export function admitContent(
  room: AdmittingRoom,
  from: Endpoint,
  receive: (peer: RoomPeer<Fields>) => void,
  reject: (reason: Rejection) => void,
): void {
  const proceed = ({ member, snapshot }: AdmittedSender) => {
    if (lacks(member, DENIED.send)) {
      reject('not-allowed')
    } else if (room.members.current.includes(member)) {
      receive(snapshot as RoomPeer<Fields>)
    } else {
      reject('not-in-room')
    }
  }

  room.admit({ from, size: 0, waitsForJoinEvent: true, proceed, reject })
}
