// Tracks the *endpoints* (running clients of a peer) that are not in the room but may hold its key.
// If one of them is banned, the members must be told, so that they replace the key. There are two
// kinds:
//
// - *Former* members have just left. They are rebuilt from the room's log after hibernation.
// - *Awaited* members were in the room before it restarted, according to a *witness*: a member that
//   has already returned. When they return too, they may replay the log entries that they missed.
//   They are kept only in memory, so they lose that right if the room hibernates.

import { equalBytes } from '../../base/bytes.ts'
import { toBase64url } from '../../base/encoding.ts'
import { RECONNECT_GRACE_MS } from '../../base/timeouts.ts'
import { NO_BYTES } from '../../base/units.ts'
import { FRAME } from '../../wire/frame-registry.ts'
import { FORMER_HOLDER_MS } from '../key/limits.ts'
import { type RoomLogEntry, unpackEndpoint } from './log-entry.ts'
import type { ConnectedMember, Endpoint } from './member.ts'
import { WitnessAllowances } from './witness-allowances.ts'

interface AbsentEndpoint extends Endpoint {
  /** The `access` frame with its last rights, if the room knows them. Otherwise empty. */
  readonly accessFrame: Uint8Array
  /** When we can forget the endpoint, because no member uses any key that it has any more. */
  readonly untilMs: number
}

interface FormerMember extends AbsentEndpoint {
  readonly kind: 'former'
}

interface AwaitedMember extends AbsentEndpoint {
  readonly kind: 'awaited'
  /** The first position of the log that it may replay if it joins. */
  replayFrom: number
}

export type Absentee = FormerMember | AwaitedMember

export class Absentees {
  readonly #byPeer = new Map<string, Absentee[]>()
  /** Limits how many endpoints each witness may name, because it could invent them. */
  readonly #allowances = new WitnessAllowances()

  all(): Absentee[] {
    return [...this.#byPeer.values()].flat()
  }

  ofPeer(peer: Uint8Array): readonly Absentee[] {
    return this.#byPeer.get(toBase64url(peer)) ?? []
  }

  /**
   * Returns the log position from which a returning member may replay: the earliest join of a
   * witness that awaits it. Returns undefined if nobody awaits it.
   */
  witnessJoinPosition(member: ConnectedMember): number | undefined {
    const absentee = this.#find(member)
    return absentee?.kind === 'awaited' ? absentee.replayFrom : undefined
  }

  #find({ peer, session }: Endpoint): Absentee | undefined {
    return this.ofPeer(peer).find((absentee) => equalBytes(absentee.session, session))
  }

  /**
   * Applies an entry of the log. A leave adds a former member. A revocation removes the absentee,
   * because that entry has told the members to replace the key.
   */
  applyEntry({ endpointBytes, accessFrame, frame, atMs }: RoomLogEntry): void {
    // Only a leave or a revocation names an endpoint.
    if (endpointBytes.length === 0) {
      return
    }

    const { peer, session } = unpackEndpoint(endpointBytes)
    const remaining = this.ofPeer(peer).filter((other) => !equalBytes(other.session, session))

    if (frame[0] === FRAME.left) {
      // Members go on using a key for up to `FORMER_HOLDER_MS` after one of its holders has left.
      // Someone who joins at the end of that time may use it for as long again.
      const untilMs = atMs + 2 * FORMER_HOLDER_MS
      remaining.push({ kind: 'former', peer, session, accessFrame, untilMs })
    }

    this.#byPeer.set(toBase64url(peer), remaining)
  }

  /**
   * Records that a witness awaits an endpoint. When that endpoint joins, it
   * may replay the log from the witness's join on, which reveals nothing that the witness could not
   * pass on itself. Returns true if this has added an absentee, and false if the endpoint was
   * already one or the witness has named too many.
   */
  addAwaited(endpoint: Endpoint, witness: ConnectedMember, nowMs: number): boolean {
    const known = this.#find(endpoint)
    if (known !== undefined) {
      // Of several witnesses, the one that joined first allows the longest replay.
      if (known.kind === 'awaited') {
        known.replayFrom = Math.min(known.replayFrom, witness.joinPosition)
      }

      return false
    }

    if (!this.#allowances.tryTake(witness.peer, endpoint.peer)) {
      return false
    }

    // The members wait for it during the grace period, and may use its key for a while after that.
    const awaited: AwaitedMember = {
      kind: 'awaited',
      peer: endpoint.peer.slice(),
      session: endpoint.session.slice(),
      accessFrame: NO_BYTES,
      untilMs: nowMs + RECONNECT_GRACE_MS + FORMER_HOLDER_MS,
      replayFrom: witness.joinPosition,
    }

    this.#byPeer.set(toBase64url(endpoint.peer), [...this.ofPeer(endpoint.peer), awaited])
    return true
  }

  expire(nowMs: number): void {
    for (const [peer, absentees] of this.#byPeer) {
      const remaining = absentees.filter(({ untilMs }) => untilMs > nowMs)
      if (remaining.length === 0) {
        this.#byPeer.delete(peer)
      } else {
        this.#byPeer.set(peer, remaining)
      }
    }
  }
}
