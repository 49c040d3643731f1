// Connects a room to the features that observe it, such as monitoring, and counts the frames that
// the room drops. An observer sees every effect, can refuse a join, and has messages of its own.

import { DropCounts, type DropReason } from '../../protocol/core/base/drops.ts'
import { tryDecodeFeatureMessage } from '../../protocol/core/wire/feature-message.ts'
import type { JoinFrame } from '../../protocol/core/wire/frames.ts'
import type { RoomEffect } from '../../protocol/rooms/server/host-interface.ts'
import type { Member } from '../../protocol/rooms/server/member.ts'
import { deployment } from '../core/deployment.ts'
import type { ObservedRoom, Refusal, RoomObserver } from '../core/feature.ts'
import type { SocketRequest } from '../core/sockets/upgrade.ts'
import type { Connections } from './connections.ts'
import type { MemberAccess } from './member-access.ts'

export class RoomObservers {
  readonly drops = new DropCounts()
  readonly #byFeature = new Map<string, RoomObserver>()

  constructor(
    ctx: DurableObjectState,
    env: unknown,
    connections: Connections,
    access: MemberAccess,
  ) {
    const { sockets } = connections
    const room: ObservedRoom = {
      ctx,
      env,
      network: sockets.network,
      close: (peer, refusal) => sockets.bans.closePeer(peer, refusal),
      banWhere: (isBanned, refusal) => access.banWhere(isBanned, refusal),
      droppedSocketsOnWake: () => sockets.droppedSocketsOnWake,

      get memberCount() {
        return connections.count
      },
      members: () => connections.all(),
      regionOf: (member) => connections.regionOf(member),
      payerOf: (member) => connections.payerOf(member),
      leaseOf: (member) => connections.leaseOf(member),
      noteOf: (member) => connections.noteOf(member),
      saveNote: (member, note) => connections.saveNote(member, note),
    }

    for (const feature of deployment.features) {
      const observer = feature.observeRoom?.(room)
      if (observer !== undefined) {
        this.#byFeature.set(feature.name, observer)
      }
    }
  }

  /** Returns the first observer's refusal, if there is one. */
  checkJoin(join: JoinFrame, { lease }: SocketRequest): Refusal | undefined {
    for (const observer of this.#byFeature.values()) {
      const refusal = observer.checkJoin?.(join, lease)
      if (refusal !== undefined) {
        return refusal
      }
    }

    return undefined
  }

  notify(effects: readonly RoomEffect[], nowMs: number): void {
    for (const observer of this.#byFeature.values()) {
      observer.observe(effects, nowMs)
    }
  }

  /** Counts a frame that was dropped outside the state machine. */
  countDrop(reason: DropReason, times: number, nowMs: number): void {
    this.drops.count(reason, times)
    this.notify([{ kind: 'drop', reason, times }], nowMs)
  }

  /** A message that no feature understands is no offence, because a newer page may send it. */
  deliverFromMember(from: Member, message: Uint8Array, nowMs: number): void {
    const decoded = tryDecodeFeatureMessage(message)
    const observer = decoded && this.#byFeature.get(decoded.feature)
    const reason =
      decoded && observer?.onMemberMessage
        ? observer.onMemberMessage(from, decoded.bytes, nowMs)
        : 'unexpected'
    if (reason !== undefined) {
      this.countDrop(reason, 1, nowMs)
    }
  }

  deliverFromEdge(feature: string, data: unknown): void {
    this.#byFeature.get(feature)?.onObjectMessage?.(data)
  }
}
