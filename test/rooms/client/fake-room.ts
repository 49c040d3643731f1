// Simulates a room for one client. The room can send arbitrary frames, and records what is needed
// to check the machine’s invariants.

import { splitFrames } from '../../../protocol/core/wire/batch.ts'
import {
  decode,
  encode,
  type Frame,
  type JoinFrame,
  type RosterMember,
  type WelcomeFrame,
} from '../../../protocol/core/wire/frames.ts'
import {
  type RoomClientConfig,
  type RoomClientEffect,
  type RoomClientInput,
  RoomClientMachine,
} from '../../../protocol/rooms/client/machine.ts'
import { SocketScenario } from '../../core/reconnecting-socket/fake-edge.ts'

export const WELCOME: WelcomeFrame = {
  kind: 'welcome',
  version: 1,
  resumed: false,
  hasGap: false,
  greeted: false,
  address: 0x0001_0101,
  keepAliveMs: 10_000,
  presenceTimeoutMs: 30_000,
  peersMax: 1_000,
  tokensPerSecond: 100,
  tokensBurst: 200,
  bytesPerSecond: 4 * 2 ** 20,
  bytesBurst: 8 * 2 ** 20,
  openedAtMs: 1,
  sinceMs: 1_000,
  joinedAtMs: 1_000,
  nowMs: 1_000,
}

const filledBytes = (length: number, number: number) => new Uint8Array(length).fill(number)

/**
 * Returns the roster entry of a numbered peer. A different session number gives another session of
 * the same peer.
 */
export function member(peer: number, session = 1, address = (peer << 16) | session): RosterMember {
  return {
    address: address >>> 0,
    peer: filledBytes(32, peer),
    session: Uint8Array.of(session, ...filledBytes(15, peer)),
    state: 'connected',
    sinceMs: peer,
    changedAtMs: peer,
    mark: { number: 0, seenAtMs: 0 },
    credentials: new Uint8Array(),
    metadata: new Uint8Array(),
  }
}

/** Returns the frame that announces a new member. */
export function joins(newcomer: RosterMember, hello = new Uint8Array()): Frame {
  return { kind: 'member', member: newcomer, hello }
}

/** Returns the frame that announces a member's new state. */
export function becomes(known: RosterMember, state: RosterMember['state']): Frame {
  return joins({ ...known, state })
}

export const SELF = 0xff

export class Scenario extends SocketScenario<RoomClientMachine, RoomClientInput, RoomClientEffect> {
  readonly frames: Frame[] = []
  readonly here = new Set<string>()
  membership: JoinFrame['membership']
  joinMetadata: Uint8Array | undefined
  /** The socket on which the client has entered the room, until that socket is lost. */
  #enteredSocket: number | undefined

  constructor(config: Partial<RoomClientConfig> = {}) {
    super(
      new RoomClientMachine({
        hearsDirectly: () => false,
        peer: filledBytes(32, SELF),
        session: member(SELF).session,
        sessionSecret: filledBytes(16, SELF),
        metadata: new Uint8Array(),
        random: () => 0.5,
        firstJoinWithinMs: 30_000,
        ...config,
      }),
    )
  }

  sent<Kind extends Frame['kind']>(kind: Kind): Extract<Frame, { kind: Kind }>[] {
    return this.frames.filter(
      (frame): frame is Extract<Frame, { kind: Kind }> => frame.kind === kind,
    )
  }

  welcomes(...members: RosterMember[]): this {
    return this.says(WELCOME, { kind: 'roster', last: true, members })
  }

  /** Welcomes the client to a room that has restarted. */
  welcomesAfterRestart(...members: RosterMember[]): this {
    return this.says({ ...WELCOME, openedAtMs: 2 }, { kind: 'roster', last: true, members })
  }

  says(...frames: Frame[]): this {
    for (const frame of frames) {
      this.sends(encode(frame))
    }

    return this
  }

  protected override onEffect(effect: RoomClientEffect): void {
    switch (effect.kind) {
      case 'openSocket':
        this.joinMetadata = effect.join.metadata
        this.membership = effect.join.membership
        return

      case 'sendMessage':
        return this.#recordMessage(effect.socket, effect.message)

      case 'arrived':
      case 'departed':
        return this.#recordRosterChange(effect)

      case 'reachChanged':
      case 'entryChanged':
        if (!this.here.has(effect.member.connectionId)) {
          throw new Error(`${effect.kind} was emitted for an absent member`)
        }

        this.events.push(`${effect.kind} ${effect.member.peer[0]}`)
        return

      case 'received':
        this.events.push(`heard ${effect.frameKind} ${effect.member.peer[0]}`)
        return

      case 'gap':
        this.events.push('gap')
        return

      case 'interrupted':
        this.#enteredSocket = undefined
        return

      case 'entered':
        this.#enteredSocket = this.socket
        this.events.push(
          `entered${effect.isRejoin ? ' again' : ''}${effect.isHelloSent ? ', greeted' : ''}`,
        )
        return

      case 'ended':
        this.events.push(`ended ${effect.reason}`)
        return

      case 'drop':
        this.events.push(`drop ${effect.reason}`)
        return
    }
  }

  #recordMessage(socket: number, message: Uint8Array): void {
    if (socket !== this.socket) {
      throw new Error('sent on a closed socket')
    }

    if (socket !== this.#enteredSocket) {
      throw new Error('the client sent a frame before it had the welcome and the whole roster')
    }

    const frames = splitFrames(message).map((frame) => decode(frame))
    this.frames.push(...frames)

    if (frames.some(({ kind }) => kind === 'sweep')) {
      this.echoes.push(encode({ kind: 'swept', nowMs: Math.floor(this.nowMs) }))
    }
  }

  #recordRosterChange(effect: Extract<RoomClientEffect, { kind: 'arrived' | 'departed' }>): void {
    const { connectionId, peer, session } = effect.member
    const hasArrived = effect.kind === 'arrived'
    if (this.here.has(connectionId) === hasArrived) {
      throw new Error(`${effect.kind} was emitted twice`)
    }

    if (hasArrived) {
      this.here.add(connectionId)
    } else {
      this.here.delete(connectionId)
    }

    const hello = 'hello' in effect ? ' with a hello' : ''
    this.events.push(`${effect.kind} ${peer[0]}.${session[0]}${hello}`)
  }
}
