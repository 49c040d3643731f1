// Simulates a room for one client. The room can send arbitrary frames, and records what is needed
// to check the machine’s invariants.

import {
  type RoomClientConfig,
  type RoomClientEffect,
  type RoomClientInput,
  RoomClientMachine,
} from '../../../../protocol/core/room/client/machine.ts'
import { splitFrames } from '../../../../protocol/core/wire/batch.ts'
import {
  decode,
  encode,
  type Frame,
  type JoinFrame,
  type RosterMember,
  type WelcomeFrame,
} from '../../../../protocol/core/wire/frames.ts'
import { SocketScenario } from '../../reconnecting-socket/fake-edge.ts'

export const WELCOME: WelcomeFrame = {
  kind: 'welcome',
  version: 1,
  resumed: false,
  greeted: false,
  address: 0x0001_0101,
  keepAliveMs: 10_000,
  presenceTimeoutMs: 30_000,
  peersMax: 1_000,
  tokensPerSecond: 100,
  tokensBurst: 200,
  bytesPerSecond: 4 * 2 ** 20,
  bytesBurst: 8 * 2 ** 20,
  logId: 1,
  position: 1,
  joinPosition: 1,
  connectedAtMs: 1_000,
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
    joinPosition: 1,
    connectedAtMs: peer,
    credentials: new Uint8Array(),
    metadata: new Uint8Array(),
  }
}

/** Returns the frame that announces a new member. */
export function joins(newcomer: RosterMember, hello = new Uint8Array()): Frame {
  return { kind: 'joined', member: newcomer, hello }
}

export const SELF = 0xff

export class Scenario extends SocketScenario<RoomClientMachine, RoomClientInput, RoomClientEffect> {
  readonly frames: Frame[] = []
  readonly here = new Set<string>()
  /** What the client has read from the log. */
  readonly read: string[] = []
  /** The peers that were reported as having lost their sockets. */
  readonly unreachable: unknown[] = []
  membership: JoinFrame['membership']
  joinMetadata: Uint8Array | undefined
  /** The socket on which the client has entered the room, until that socket is lost. */
  #enteredSocket: number | undefined

  constructor(config: Partial<RoomClientConfig> = {}) {
    super(
      new RoomClientMachine({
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
    return this.says({ ...WELCOME, logId: 2 }, { kind: 'roster', last: true, members })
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

      case 'logResumed':
        this.read.push(
          `${effect.resumption.log} log${effect.resumption.hasGap ? ' with a gap' : ''}`,
        )
        return

      case 'reachChanged':
        this.unreachable.push(effect.member.peer[0])
        return

      case 'logEntry':
        this.read.push(`${effect.entry.kind} ${effect.entry.position}`)
        return

      case 'sendMessage':
        return this.#recordMessage(effect.socket, effect.message)

      case 'arrived':
      case 'departed':
        return this.#recordRosterChange(effect)

      case 'returned':
      case 'entryChanged':
        if (!this.here.has(effect.member.connectionId)) {
          throw new Error(`${effect.kind} was emitted for an absent member`)
        }

        this.events.push(`${effect.kind} ${effect.member.peer[0]}`)
        return

      case 'received':
        this.events.push(`heard ${effect.frameKind} ${effect.member.peer[0]}`)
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
