// The fixed rules for proposals, the list of a network's members, and what members do with single messages.

import { expect, it } from 'vitest'
import { Ledger } from '../../protocol/agreement/ledger.ts'
import { LogMachine, type OfferRecord } from '../../protocol/agreement/log/machine.ts'
import type { MemberEffect } from '../../protocol/agreement/member/types.ts'
import { type Applicant, nextMembers } from '../../protocol/agreement/network-members.ts'
import { mayAgree, NETWORK_ROOM } from '../../protocol/agreement/settings.ts'
import {
  type Certificate,
  EDGE,
  FINAL_ROUND,
  type Phase,
  type Vertex,
} from '../../protocol/agreement/types.ts'
import { peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { Random } from '../sim/random.ts'
import { EDGE_KEY, type Peer, voteOf, World } from './simulation/world.ts'

const [ada, bob, cy, eve] = [1, 2, 3, 4].map((byte) =>
  peerIdText(new Uint8Array(32).fill(byte)),
) as string[] as [string, string, string, string]
let count = 0
const vertexOf = (proposer: string, key: string, value: unknown, seen = 0): Vertex => ({
  id: `${++count}`,
  agreement: '',
  proposer,
  timeMs: count,
  seen,
  key,
  value,
  bytes: new Uint8Array(),
})
const newLedger = () => new Ledger(vertexOf(ada, 'founding', ['edge', ada, bob, cy]))

it('ledger: a decision closes the proposals for its key that had not seen it', () => {
  const ledger = newLedger()
  const [red, blue, other] = [
    vertexOf(ada, 'colour', 'red'),
    vertexOf(bob, 'colour', 'blue'),
    vertexOf(bob, 'size', 1),
  ]
  for (const vertex of [red, blue, other]) ledger.add(vertex)
  expect(ledger.append(red)).toEqual([blue])
  expect([...ledger.open.values()]).toEqual([other])
  expect(ledger.objection(red)).toBe('conflict')
  expect(ledger.objection(vertexOf(bob, 'colour', 'blue', 1))).toBeUndefined()
  expect(ledger.objection(vertexOf(bob, 'colour', 'blue', 2))).toBe('unknown-past')
})

it('ledger: once a room has an owner, only the owner and moderators propose bans, roles and members', () => {
  const ledger = newLedger()
  const objections = (peer: string) =>
    [
      vertexOf(peer, `ban/${eve}`, true),
      vertexOf(peer, `role/${eve}`, 'guest'),
      vertexOf(peer, 'members', [ada]),
    ].map((each) => ledger.objection(each))
  expect(new Set(objections(cy))).toEqual(new Set([undefined]))
  ledger.append(vertexOf(ada, 'owner', ada))
  ledger.append(vertexOf(ada, `role/${bob}`, 'moderator'))
  expect(new Set([...objections(ada), ...objections(bob)])).toEqual(new Set([undefined]))
  expect(new Set(objections(cy))).toEqual(new Set(['restricted']))
  expect(ledger.objection(vertexOf(cy, 'owner', cy, 2))).toBeUndefined()
  expect(ledger.objection(vertexOf(eve, 'owner', eve, 2))).toBe('not-a-member')
})

it("ledger: a ninth open proposal replaces its proposer's oldest, unless that is offered", () => {
  const ledger = newLedger()
  const vertices = Array.from({ length: 10 }, (_, at) => vertexOf(ada, `key ${at}`, at)) as [
    Vertex,
    Vertex,
    Vertex,
  ]
  const replaced = vertices.map((vertex) => ledger.add(vertex, vertices[0].id))
  expect(replaced.filter(Boolean)).toEqual([vertices[1], vertices[2]])
})

it("ledger: only the edge proposes a network's members, and changes at most a tenth", () => {
  const ledger = new Ledger(vertexOf('edge', 'founding', ['edge', 'edge']))
  const peers = Array.from({ length: 30 }, (_, at) => `${at}`)
  ledger.append(vertexOf('edge', 'members', peers.slice(0, 20)))
  expect(ledger.objection(vertexOf('edge', 'members', peers.slice(1, 21), 1))).toBeUndefined()
  expect(ledger.objection(vertexOf('edge', 'members', peers.slice(1, 22), 1))).toBe('restricted')
  expect(ledger.objection(vertexOf('1', 'members', peers.slice(0, 21), 1))).toBe('restricted')
})

it('network members: are old enough, one for each user, and four for each address block', () => {
  const applicant = (peer: string, rest: Partial<Applicant>) => ({
    peer,
    userId: undefined,
    block: 'one',
    connectedForMs: 100,
    ...rest,
  })
  const connected = [
    ...['a', 'b', 'c', 'd', 'e'].map((peer) => applicant(peer, {})),
    ...['f', 'g'].map((peer) => applicant(peer, { userId: 'ada' })),
    applicant('h', { block: 'two', connectedForMs: 99 }),
  ]
  expect(nextMembers([], connected, 100)).toEqual(['a', 'b', 'c', 'd', 'f'])
  const crowd = Array.from({ length: 70 }, (_, at) => applicant(`${at}`, { block: `${at}` }))
  expect(nextMembers([], crowd, 100)).toHaveLength(64)
  expect(nextMembers([], connected.slice(0, 3), 100)).toBeUndefined()
  expect(nextMembers(['a', 'b', 'c', 'd', 'f'], connected, 100)).toBeUndefined()
  expect(nextMembers(['a', 'b', 'c', 'x', 'y'], connected, 100)).toEqual(['a', 'b', 'c', 'y'])
  expect(nextMembers(['a', 'b', 'c', 'h'], connected, 100)).toEqual(['a', 'b', 'c', 'h', 'd'])
})

it("AGREEMENT_ROOMS: a pattern matches rooms, but none of Waypost's own", () => {
  expect(
    ['vote-1', 'board', 'boards', NETWORK_ROOM, 'waypost/group/1'].map((room) =>
      mayAgree(['vote-*', 'board', 'w*'], room),
    ),
  ).toEqual([true, true, false, false, false])
})

function certificateOf(phase: Phase, round: number, vertex: Vertex, signer = EDGE_KEY): Certificate {
  return {
    kind: 'certificate',
    phase,
    number: 1,
    round,
    vertex,
    votes: [voteOf(signer, { phase, number: 1, round, vertex: vertex.id })],
  }
}

/** One member, which hears only what the test gives it. */
function lonelyMember(members = 4) {
  const world = new World({ members, hostile: 0 }, new Random(1))
  const peer = world.peers[0] as Peer
  const effects: MemberEffect[] = []
  world.observe = (_, effect) => effects.push(effect)
  const give = (message: Certificate) => {
    world.give(peer, { kind: 'message', from: EDGE, message })
    world.give(peer, { kind: 'approved', vertex: message.vertex.id })
  }
  const votes = () =>
    effects.flatMap((effect) =>
      effect.kind === 'vote' ? [`${effect.ballot.phase} ${effect.ballot.vertex}`] : [],
    )
  const [first, second] = [world.vertex('peer 1', 0, 'key', 1), world.vertex('peer 1', 0, 'key', 2)]
  return { world, peer, effects, give, votes, first, second }
}

it('member: prepares one vertex in a round, also after a reload, and reports two offers', () => {
  const { world, peer, effects, give, votes, first, second } = lonelyMember()
  give(certificateOf('offer', 0, first))
  expect(effects.map(({ kind }) => kind)).toEqual(['ask', 'save', 'vote'])
  world.reload(peer)
  give(certificateOf('offer', 0, second))
  give(certificateOf('offer', 0, first))
  expect(votes()).toEqual([`prepare ${first.id}`])
  expect(effects.filter(({ kind }) => kind === 'accuse')).toHaveLength(1)
})

it('member: with a lock from before a reload, refuses another vertex of a later leader', () => {
  const { world, peer, give, votes, first, second } = lonelyMember()
  give(certificateOf('prepare', 0, first))
  world.reload(peer)
  const members = (world.founding.value as string[]).slice(1)
  for (const [round, vertex] of [
    [1, second],
    [2, first],
  ] as const) {
    for (const from of members)
      world.give(peer, { kind: 'message', from, message: { kind: 'status', number: 1, round, approved: [] } })
    give(certificateOf('offer', round, vertex, members[(1 + round) % 4]))
  }
  expect(votes()).toEqual([`commit ${first.id}`, `prepare ${first.id}`])
})

it.each([5, 70])(
  'agreement of %i members: a proposal without enough approvals waits, and another goes first',
  (members) => {
    const world = new World({ members, hostile: 0 }, new Random(1))
    const [proposer] = world.peers as [Peer]
    world.approves = (peer, { key }) => key === 'popular' || world.peers.indexOf(peer) < members * 0.6
    for (const key of ['unpopular', 'popular']) {
      world.queue.runUntil(() => false, 30_000)
      world.give(proposer, { kind: 'propose', vertex: world.vertex(proposer.id, 0, key, 1) })
    }
    world.queue.runUntil(() => false, 1_500)
    expect(world.decisions.map(({ vertex }) => vertex.key)).toEqual(['popular'])
  },
)

it('member of a large agreement: precommits one vertex for a number, also after a reload', () => {
  const { world, peer, give, votes, first, second } = lonelyMember(70)
  give(certificateOf('offer', 0, second))
  give(certificateOf('offer', FINAL_ROUND, first))
  world.reload(peer)
  give(certificateOf('offer', FINAL_ROUND, second))
  give(certificateOf('prepare', 0, second))
  expect(votes()).toEqual([`prepare ${second.id}`, `precommit ${first.id}`])
})

it('member of a large agreement: precommits a vertex that it refused only if the vertex has a lock', () => {
  const { world, peer, votes, first, second } = lonelyMember(70)
  const hear = (message: Certificate) => world.give(peer, { kind: 'message', from: EDGE, message })
  hear(certificateOf('offer', FINAL_ROUND, first))
  hear(certificateOf('prepare', 0, second))
  expect(votes()).toEqual([])
  hear(certificateOf('prepare', 0, first))
  expect(votes()).toEqual([`precommit ${first.id}`])
})

it('large agreement: a proposal with false approvals holds up others for one timeout', () => {
  const world = new World({ members: 100, hostile: 20 }, new Random(1))
  const [proposer] = world.honest as [Peer]
  world.approves = (peer, { key }) => key !== 'false' || world.honest.indexOf(peer) < 50
  const times = ['false', 'second', 'third'].map((key) => {
    const [vertex, beganAtMs] = [world.vertex(proposer.id, 0, key, 1), world.queue.nowMs]
    world.give(proposer, { kind: 'propose', vertex })
    world.queue.runUntil(() => world.decisions.at(-1)?.vertex === vertex, key === 'false' ? 1_000 : 60_000)
    const [bait] = proposer.machine?.ledger.open.keys() ?? []
    const status = {
      kind: 'status',
      number: world.decisions.length + 1,
      round: 0,
      approved: [bait as string],
    } as const
    for (const { id } of world.hostile) world.send(id, EDGE, status)
    const tookMs = world.queue.nowMs - beganAtMs
    world.queue.runUntil(() => false, 1_000)
    return tookMs
  })
  expect(world.decisions.map(({ vertex }) => vertex.key)).toEqual(['second', 'third'])
  expect(times[1]).toBeGreaterThan(3_000)
  expect(times[2]).toBeLessThan(1_500)
})

it('large agreement: a member from which the edge hides a decision gets it from other members', () => {
  const world = new World({ members: 70, hostile: 0 }, new Random(1))
  const [proposer, victim] = world.peers as [Peer, Peer]
  world.moveTo(victim, 1)
  world.give(proposer, { kind: 'propose', vertex: world.vertex(proposer.id, 0, 'key', 1) })
  world.queue.runUntil(() => false, 2_000)
  world.adversary = { receive() {}, signed() {}, intercepts: (from) => from === victim.id }
  world.moveTo(victim, 0)
  world.queue.runUntil(() => false, 30_000)
  expect(victim.machine?.decisions).toHaveLength(0)
  world.queue.runUntil(() => false, 60_000)
  expect(victim.machine?.decisions).toHaveLength(1)
})

it('member of a large agreement: opens only the vertices that the edge sends', () => {
  const { world, peer, first, second } = lonelyMember(70)
  world.give(peer, { kind: 'message', from: first.proposer, message: { kind: 'proposal', vertex: first } })
  world.give(peer, {
    kind: 'message',
    from: first.proposer,
    message: certificateOf('offer', 0, second, first.proposer),
  })
  expect(peer.machine?.ledger.open.size).toBe(0)
})

it('log of a large agreement: offers each candidate in turn, though it restarts before each timeout', () => {
  const members = Array.from({ length: 70 }, (_, at) => `${at}`)
  const ledger = new Ledger(vertexOf('0', 'founding', ['edge', ...members]))
  const vertices = ['0', '1', '2'].map((peer) => vertexOf(peer, `key ${peer}`, 1))
  const approved = vertices.map(({ id }) => id)
  for (const vertex of vertices) ledger.add(vertex)
  const offers: OfferRecord[] = []
  for (let round = 0; round < 6; round++) {
    const log = new LogMachine(ledger, offers.at(-1))
    for (const from of members)
      for (const effect of log.receive(
        { kind: 'message', from, message: { kind: 'status', number: 1, round, approved } },
        round * 60_000,
      ))
        if (effect.kind === 'storeOffer') offers.push(effect.record)
  }
  expect(offers.map(({ ballot }) => ballot.vertex)).toEqual([...approved, ...approved])
})
