// A *relay* forwards the encrypted bytes between two clients that are not connected directly. It is
// either a room at the edge, or a *circuit* through a third peer. This file describes what a link
// (peer-link.ts) needs from both. Each client is identified by its connection id.

import { isReservedName } from '../../../protocol/core/base/names.ts'
import type { RoomClientInput } from '../../../protocol/core/room/client/machine.ts'
import type { Roster } from '../../../protocol/core/room/client/roster.ts'
import type { Hello } from '../../../protocol/core/session/handshake/hello.ts'
import type { HandshakeLoad } from '../../../protocol/core/session/key-exchange/handshake-load.ts'
import type { Path } from '../base/path.ts'

export type Relay = RoomRelay | CircuitRelay

/** The route to one client through a relay. */
export interface RelayPath extends Path {
  /** True if this is still the same route, so that the keys of `earlier` remain valid. */
  isSameAs(earlier: RelayPath | undefined): boolean
  /** Sends a message that negotiates a direct connection, such as a WebRTC offer. */
  sendSignal(payload: Uint8Array): void
}

export interface RoomRelay {
  readonly isCircuit?: false
  readonly name: string
  readonly network: string
  /** Our first handshake message, if the edge passed it to all members as we entered the room. */
  readonly sentHello: Hello | undefined
  /** The connection id of the room's host. Rooms that only features use have none. */
  readonly hostId?: string
  /** Estimates how long handshakes queue in this room. */
  readonly load: HandshakeLoad
  /** The room's state. Its `roster.access` has the rights of the members, by connection id. */
  readonly machine: { readonly roster: Pick<Roster, 'access'> }
  /** Returns undefined if the member cannot be reached through this room right now. */
  pathTo(connectionId: string): RelayPath | undefined
  dispatch(input: RoomClientInput): void
  /** Returns false while the member has yet to prove that it knows the room's password. */
  permitsLink(connectionId: string): boolean
  /** Makes the room's next batch of outgoing frames wait for this encryption to finish. */
  holdBatchFor(encrypting: Promise<unknown>): void
}

export interface CircuitRelay {
  readonly isCircuit: true
  /** True once the other client has answered through this circuit. */
  readonly isConfirmed: boolean
  /** A circuit leads to only one client, so this always returns the same path. */
  pathTo(): RelayPath
  /** Tells the feature that opened the circuit that nothing gets through, so it can replace it. */
  reportStall(): void
}

/** The relays that we share with one client. Each has a path while it can reach that client. */
export type SharedRelays = ReadonlyMap<Relay, RelayPath | undefined>

/** Returns the shared rooms, oldest first. */
export function listRooms(relays: SharedRelays): RoomRelay[] {
  return [...relays.keys()].filter((relay) => !relay.isCircuit)
}

export function listPaths(relays: SharedRelays): RelayPath[] {
  return [...relays.values()].filter((path) => path !== undefined)
}

/** True for a room of the application. The rooms that only features use have reserved names. */
export function isAppRoom(relay: Relay): boolean {
  return !relay.isCircuit && !isReservedName(relay.name)
}
