// Plays random joins, leaves, bans, restarts and messages in a room with frozen, withholding and
// lying members and a hidden peer, and checks who could read what.

import { expect, it } from 'vitest'
import { pickOne } from '../../../protocol/core/base/random.ts'
import { FORMER_HOLDER_MS } from '../../../protocol/core/room/key/limits.ts'
import { cases } from '../../support/cases.ts'
import { canRead, KeyRoom, keyIdsOf, type Member, type SentFrame } from './key-room.ts'

const STEPS = 120
/** The longest delay between the edge and a member. */
const LATENCY_MAX_MS = 65
/** A fetch asks six members, so it cannot fail because of this many. */
const FAULTY_MAX = 3

interface Play {
  readonly room: KeyRoom
  readonly everyone: Member[]
  readonly attempts: { readonly sender: Member; readonly sent: SentFrame[] }[]
  spy?: { readonly member: Member; readonly victim: Member }
}

function step(play: Play): void {
  const { room, everyone } = play
  const honest = room.members.filter(({ behaviour }) => behaviour === 'honest')
  const anyone = pickOne(room.members, room.random) as Member
  const someone = pickOne(honest, room.random)
  const choice = room.random()

  if (choice < 0.2 || someone === undefined) {
    everyone.push(room.join())
  } else if (choice < 0.32 && honest.length > 2) {
    room.leave(anyone, { isRevoked: room.random() < 0.3 })
  } else if (choice < 0.36 && room.members.length - honest.length < FAULTY_MAX) {
    someone.behaviour =
      pickOne(['frozen', 'withholding', 'lying'] as const, room.random) ?? 'frozen'
  } else if (choice < 0.38) {
    room.restart()
  } else if (choice < 0.41) {
    room.reconnect(someone, room.random() < 0.5 ? 'gap' : 'continued')
  } else if (choice < 0.42) {
    play.spy ??= { member: room.join({ shownTo: [someone] }), victim: someone }
  } else {
    play.attempts.push({ sender: someone, sent: room.say(someone) })
  }

  room.run(room.random() < 0.5 ? room.random() * 100 : room.random() * 4_000)
}

function secrecyProblems({ room, everyone, spy }: Play): string[] {
  const problems: string[] = []

  for (const frame of room.frames) {
    const { sender, sealedAtMs } = frame
    const isSenderNew = sealedAtMs < sender.joinedAtMs + LATENCY_MAX_MS + FORMER_HOLDER_MS

    // A lying member may give away any key that it knows, so only the others are checked.
    for (const reader of everyone.filter((each) => each !== sender && canRead(each, frame))) {
      const { leftAtMs = Number.POSITIVE_INFINITY, isRevoked } = reader
      const allowedMs = LATENCY_MAX_MS + (isRevoked ? 0 : FORMER_HOLDER_MS)
      const wasNeverSeen = leftAtMs <= sender.joinedAtMs
      if (sealedAtMs > leftAtMs + allowedMs && !(wasNeverSeen && isSenderNew)) {
        problems.push(`a former member read the frame sealed at ${sealedAtMs}`)
      }

      if (sealedAtMs < reader.joinedAtMs) {
        problems.push(`a later member read the frame sealed at ${sealedAtMs}`)
      }
    }

    if (spy && canRead(spy.member, frame) && sender !== spy.victim && !isSenderNew) {
      problems.push(`the hidden peer read the frame sealed at ${sealedAtMs}`)
    }
  }

  return problems
}

function deliveryProblems({ room, attempts }: Play): string[] {
  const honest = room.members.filter(({ behaviour }) => behaviour === 'honest')
  const problems: string[] = []

  for (const { sender, sent } of attempts.filter(({ sender }) => honest.includes(sender))) {
    const [frame] = sent
    if (frame === undefined) {
      problems.push('a member never got a key to send under')
      continue
    }

    const wasSeen = ({ joinedAtMs }: Member) => joinedAtMs + LATENCY_MAX_MS < frame.sealedAtMs
    for (const reader of honest.filter((each) => each !== sender && wasSeen(each))) {
      const outcome = frame.outcomes.get(reader)
      if (outcome !== 'opened') {
        problems.push(`the frame sealed at ${frame.sealedAtMs} ended as ${outcome}`)
      }
    }
  }

  return problems
}

function problemsOf(seed: number): string[] {
  const room = KeyRoom.of(2 + (seed % 20), seed)
  const play: Play = { room, everyone: [...room.members], attempts: [] }

  for (let count = 0; count < STEPS; count++) {
    step(play)
  }

  room.run(90_000)
  const problems = [...secrecyProblems(play), ...deliveryProblems(play)]

  // The member that sees the hidden peer can never agree with the others.
  for (const member of room.members) {
    if (member.behaviour !== 'honest' || member === play.spy?.victim) {
      room.leave(member)
    }
  }

  for (let round = 0; round < 6; round++) {
    room.talk(15_000)
  }

  if (keyIdsOf(room.talk()).length > 1) {
    problems.push('the members never agreed on one key')
  }

  return problems.map((problem) => `seed ${seed}: ${problem}`)
}

it('keeps frames secret from outsiders, delivers them to members, and agrees on one key', () => {
  const seeds = Array.from({ length: cases(20, 3) }, (_, index) => index + 1)
  expect(seeds.flatMap(problemsOf)).toEqual([])
}, 120_000)
