// Tests the rules for proposals, the selection of a network's members, and how a member reacts to
// individual messages.

import { expect, it } from 'vitest'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { ORIGINAL_DEVICE } from '../../../protocol/features/agreement/epoch.ts'
import { History } from '../../../protocol/features/agreement/history.ts'
import { withdrawalKey } from '../../../protocol/features/agreement/keys.ts'
import { Ledger } from '../../../protocol/features/agreement/ledger.ts'
import { WITHDRAWALS_MAX } from '../../../protocol/features/agreement/limits.ts'
import type { MemberEffect } from '../../../protocol/features/agreement/member/types.ts'
import {
  type Applicant,
  nextMembers,
} from '../../../protocol/features/agreement/network-members.ts'
import { matchesRoom, NETWORK_ROOM } from '../../../protocol/features/agreement/settings.ts'
import {
  type Certificate,
  EDGE,
  type Message,
  NO_STATE,
  type Phase,
  type SignedProposal,
} from '../../../protocol/features/agreement/types.ts'
import { Random } from '../../sim/random.ts'
import { TINY_LIMITS } from './simulation/pruning.ts'
import { EDGE_KEY, type Peer, voteOf, World } from './simulation/world.ts'

const [ada, bob, cy, eve] = [1, 2, 3, 4].map((byte) =>
  peerIdText(new Uint8Array(32).fill(byte)),
) as string[] as [string, string, string, string]
let count = 0
const proposalOf = (proposer: string, key: string, value: unknown, seen = 0): SignedProposal => ({
  id: `${++count}`,
  agreement: '',
  proposer,
  timeMs: count,
  seen,
  key,
  value,
  bytes: new Uint8Array(),
})
const newLedger = () => new Ledger(proposalOf(ada, 'founding', ['edge', ada, bob, cy]))

it('closes the open proposals for a key once a competing proposal is decided', () => {
  const ledger = newLedger()
  const [red, blue, other] = [
    proposalOf(ada, 'colour', 'red'),
    proposalOf(bob, 'colour', 'blue'),
    proposalOf(bob, 'size', 1),
  ]

  for (const proposal of [red, blue, other]) {
    ledger.add(proposal)
  }

  ledger.append(red)
  expect(ledger.closeForbidden()).toEqual([blue])
  expect([...ledger.open.values()]).toEqual([other])
  expect(ledger.findObjection(red)).toBe('conflict')
  expect(ledger.findObjection(proposalOf(bob, 'colour', 'blue', 1))).toBeUndefined()
  expect(ledger.findObjection(proposalOf(bob, 'colour', 'blue', 2))).toBe('unknown-past')
})

it('lets only the owner and moderators propose bans, roles and members once a room has an owner', () => {
  const ledger = newLedger()
  const objections = (peer: string) =>
    [
      proposalOf(peer, `ban/${eve}`, true),
      proposalOf(peer, `role/${eve}`, 'guest'),
      proposalOf(peer, 'members', [ada]),
    ].map((each) => ledger.findObjection(each))

  expect(new Set(objections(cy))).toEqual(new Set([undefined]))
  ledger.append(proposalOf(ada, 'owner', ada))
  ledger.append(proposalOf(ada, `role/${bob}`, 'moderator'))
  expect(new Set([...objections(ada), ...objections(bob)])).toEqual(new Set([undefined]))
  expect(new Set(objections(cy))).toEqual(new Set(['restricted']))
  expect(ledger.findObjection(proposalOf(cy, 'owner', cy, 2))).toBeUndefined()
  expect(ledger.findObjection(proposalOf(eve, 'owner', eve, 2))).toBe('not-a-validator')
})

it("drops a member's oldest open proposal when the member makes a ninth, unless that proposal is already being voted on", () => {
  const ledger = newLedger()
  const proposals = Array.from({ length: 10 }, (_, at) => proposalOf(ada, `key ${at}`, at)) as [
    SignedProposal,
    SignedProposal,
    SignedProposal,
  ]

  const replaced = proposals.map((proposal) => ledger.add(proposal, proposals[0].id).evicted)
  expect(replaced.filter(Boolean)).toEqual([proposals[1], proposals[2]])
})

it("lets only the edge propose a network's members, and change at most a tenth of them at once", () => {
  const ledger = new Ledger(proposalOf('edge', 'founding', ['edge', 'edge']))
  const peers = Array.from({ length: 30 }, (_, at) => `${at}`)
  ledger.append(proposalOf('edge', 'members', peers.slice(0, 20)))
  expect(ledger.findObjection(proposalOf('edge', 'members', peers.slice(1, 21), 1))).toBeUndefined()
  expect(ledger.findObjection(proposalOf('edge', 'members', peers.slice(1, 22), 1))).toBe(
    'restricted',
  )
  expect(ledger.findObjection(proposalOf('1', 'members', peers.slice(0, 21), 1))).toBe('restricted')
})

it('picks long-connected peers as network members, at most one per user and four per address block', () => {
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

it('matches room names against the patterns in AGREEMENT_ROOMS, and never matches a reserved room with a wildcard', () => {
  expect(
    ['vote-1', 'board', 'boards', NETWORK_ROOM, 'waypost/group/1'].map((room) =>
      matchesRoom(['vote-*', 'board', 'w*'], room),
    ),
  ).toEqual([true, true, false, false, false])
})

function certificateOf(
  phase: Phase,
  round: number,
  proposal: SignedProposal,
  signer = EDGE_KEY,
): Certificate {
  const step = { phase, number: 1, round, state: NO_STATE }
  const votes = [voteOf(signer, { ...step, proposal: proposal.id })]
  return { kind: 'certificate', ...step, proposal, votes }
}

/** Creates a single member that receives only what the test dispatches to it. */
function isolatedMember(members = 4) {
  const world = new World({ members, hostile: 0 }, new Random(1))
  const peer = world.peers[0] as Peer
  const effects: MemberEffect[] = []
  world.observe = (_, effect) => effects.push(effect)
  const dispatch = (message: Certificate) => {
    world.dispatch(peer, { kind: 'message', from: EDGE, message })
    world.dispatch(peer, { kind: 'approved', proposalId: message.proposal.id })
  }
  const votes = () =>
    effects.flatMap((effect) =>
      effect.kind === 'vote' ? [`${effect.ballot.phase} ${effect.ballot.proposal}`] : [],
    )
  const [first, second] = [
    world.proposal('peer 1', 0, 'key', 1),
    world.proposal('peer 1', 0, 'key', 2),
  ]

  return { world, peer, effects, dispatch, votes, first, second }
}

it('prepares only one proposal per round even after a reload, and reports conflicting offers', () => {
  const { world, peer, effects, dispatch, votes, first, second } = isolatedMember()
  dispatch(certificateOf('offer', 0, first))
  expect(effects.map(({ kind }) => kind)).toEqual(['requestApproval', 'saveRecord', 'vote'])
  world.reload(peer)
  dispatch(certificateOf('offer', 0, second))
  dispatch(certificateOf('offer', 0, first))
  expect(votes()).toEqual([`prepare ${first.id}`])
  expect(effects.filter(({ kind }) => kind === 'conflictingOffers')).toHaveLength(1)
})

it('remembers a lock across a reload, and refuses a different proposal from a later leader', () => {
  const { world, peer, dispatch, votes, first, second } = isolatedMember()
  dispatch(certificateOf('prepare', 0, first))
  world.reload(peer)
  const members = (world.founding.value as string[]).slice(1)

  for (const [round, proposal] of [
    [1, second],
    [2, first],
  ] as const) {
    for (const from of members) {
      world.dispatch(peer, {
        kind: 'message',
        from,
        message: { kind: 'status', number: 1, round, approved: [] },
      })
    }

    dispatch(certificateOf('offer', round, proposal, members[(1 + round) % 4]))
  }

  expect(votes()).toEqual([`commit ${first.id}`, `prepare ${first.id}`])
})

it.each([5, 64])(
  'decides a later proposal ahead of an earlier one that lacks approvals, in an agreement of %i members',
  (members) => {
    const world = new World({ members, hostile: 0 }, new Random(1))
    const [proposer] = world.peers as [Peer]
    world.approves = (peer, { key }) =>
      key === 'popular' || world.peers.indexOf(peer) < members * 0.6

    for (const key of ['unpopular', 'popular']) {
      world.queue.runs(30_000)
      world.dispatch(proposer, {
        kind: 'propose',
        proposal: world.proposal(proposer.id, 0, key, 1),
      })
    }

    world.queue.runs(1_500)
    expect(world.decisions.map(({ proposal }) => proposal.key)).toEqual(['popular'])
  },
)

it('delays other proposals by only one timeout when hostile members falsely approve a proposal', () => {
  const world = new World({ members: 50, hostile: 10 }, new Random(1))
  const [proposer] = world.honest as [Peer]
  world.approves = (peer, { key }) => key !== 'false' || world.honest.indexOf(peer) < 25
  const times = ['false', 'second', 'third'].map((key) => {
    const [proposal, beganAtMs] = [world.proposal(proposer.id, 0, key, 1), world.queue.nowMs]
    world.dispatch(proposer, { kind: 'propose', proposal })
    world.queue.runUntil(
      () => world.decisions.at(-1)?.proposal === proposal,
      key === 'false' ? 1_000 : 60_000,
    )
    const [bait] = proposer.machine?.ledger.open.keys() ?? []
    const status = {
      kind: 'status',
      number: world.decisions.length + 1,
      round: 0,
      approved: [bait as string],
    } as const

    for (const { id } of world.hostile) {
      world.send(id, EDGE, status)
    }

    const tookMs = world.queue.nowMs - beganAtMs
    world.queue.runs(1_000)
    return tookMs
  })

  expect(world.decisions.map(({ proposal }) => proposal.key)).toEqual(['second', 'third'])
  expect(times[1]).toBeGreaterThan(3_000)
  expect(times[2]).toBeLessThan(1_500)
})

it('fetches a decision that the edge hides from one of the members that have it', () => {
  const world = new World({ members: 20, hostile: 0 }, new Random(1))
  const [proposer, victim] = world.peers as [Peer, Peer]
  world.moveTo(victim, 1)
  world.dispatch(proposer, { kind: 'propose', proposal: world.proposal(proposer.id, 0, 'key', 1) })
  world.queue.runs(2_000)

  const certificates: Message[] = []
  world.sent = (message) => message.kind === 'certificate' && certificates.push(message)
  world.adversary = { receive() {}, signed() {}, intercepts: (from) => from === victim.id }
  world.moveTo(victim, 0)
  world.queue.runs(30_000)

  expect(victim.machine?.history.decisions).toHaveLength(1)
  expect(certificates).toHaveLength(1)
})

it('catches up from the members, page by page, when the edge serves a genuine but outdated state', () => {
  const world = new World({ members: 4, hostile: 0, limits: TINY_LIMITS }, new Random(1))
  const [proposer, newcomer] = [world.peers[0], world.peers[4]] as [Peer, Peer]
  world.moveTo(newcomer, 1)

  for (let seen = 0; seen < 20; seen++) {
    const proposal = world.proposal(proposer.id, seen, `key ${seen % 6}`, seen)
    world.dispatch(proposer, { kind: 'propose', proposal })
    world.queue.runs(10_000)
  }

  world.adversary = { receive() {}, signed() {}, intercepts: (from) => from !== newcomer.id }
  world.restoreEdge(10)
  world.moveTo(newcomer, 0)
  world.queue.runs(3_000)
  expect(newcomer.machine?.ledger.lastNumber).toBe(10)

  world.queue.runs(30_000)
  expect(newcomer.machine?.history.decisions.slice(-6)).toEqual(world.decisions.slice(-6))
})

it('lets no replaced quorum finish a snapshot that it began earlier', () => {
  const { world, peer, first, second } = isolatedMember()
  const { ledger } = peer.machine!
  const receive = (message: Message) =>
    world.dispatch(peer, { kind: 'message', from: 'peer 1', message })

  const forged = new History(new Ledger(ledger.founding))
  const decide = (number: number, proposal: SignedProposal) => {
    const state = forged.digestAfter(proposal)
    const certificate = { ...certificateOf('commit', 0, proposal), number, state }
    forged.append(certificate)
    return certificate
  }

  const handover = decide(1, world.proposal('peer 1', 0, 'members', ['peer 0', 'peer 1']))
  receive({ kind: 'snapshot', number: 1, isLast: false, decisions: [decide(1_000, first)] })
  receive(handover)
  receive({ kind: 'snapshot', number: 1_001, isLast: true, decisions: [decide(1_001, second)] })

  expect(ledger.lastNumber).toBe(1)
})

it('uploads a snapshot again, ever more rarely, to an edge that has lost its first pages', () => {
  const world = new World({ members: 4, hostile: 0, limits: TINY_LIMITS }, new Random(1))
  const peer = world.peers[0] as Peer

  for (let seen = 0; seen < 20; seen++) {
    const proposal = world.proposal(peer.id, seen, `key ${seen % 6}`, seen)
    world.dispatch(peer, { kind: 'propose', proposal })
    world.queue.runs(10_000)
  }

  // An edge that still had the earlier pages would ask for the next one.
  const head = { kind: 'head', number: 1, isFull: false } as const
  const secondsWithUpload = Array.from({ length: 100 }, (_, second) => second).filter((second) =>
    peer.machine
      ?.receive({ kind: 'message', from: EDGE, message: head }, 1_000_000 + second * 1_000)
      .some((effect) => effect.kind === 'send' && effect.message.kind === 'snapshot'),
  )

  expect(secondsWithUpload).toEqual([0, 5, 15, 35, 75])
})

it('decides with the validators alone, whatever the other members do', () => {
  const world = new World({ members: 100, validators: 7, hostile: 0 }, new Random(1))
  const { validators = [] } = world.founding
  const voters = new Set<string>()
  world.observe = ({ id }, { kind }) => kind === 'vote' && voters.add(id)

  // The other members try to take over, and to drive the validators into a later round.
  for (const { id } of world.peers.filter((peer) => !validators.includes(peer.id))) {
    const proposal = world.proposal(id, 0, 'members', [id])
    for (const to of [EDGE, ...validators]) {
      world.send(id, to, { kind: 'proposal', proposal })
      world.send(id, to, { kind: 'status', number: 1, round: 9, approved: [proposal.id] })
    }
  }

  const proposer = world.byId.get(validators[0] as string) as Peer
  world.dispatch(proposer, { kind: 'propose', proposal: world.proposal(proposer.id, 0, 'key', 1) })
  world.queue.runs(1_500)

  expect(world.decisions).toMatchObject([
    { round: 0, proposal: { key: 'key' }, votes: { length: 5 } },
  ])
  expect(world.peers.filter(({ machine }) => machine?.history.decisions.length !== 1)).toEqual([])
  expect(voters).toEqual(new Set(validators))
})

it('signs for only one of two conflicting offers when a member has two devices with separate storage', () => {
  const [laptop, phone] = [isolatedMember(), isolatedMember()]
  phone.peer.device = 'phone'
  phone.world.reload(phone.peer)
  laptop.dispatch(certificateOf('offer', 0, laptop.first))
  phone.dispatch(certificateOf('offer', 0, phone.second))
  phone.dispatch(certificateOf('prepare', 0, phone.second))
  expect([...laptop.votes(), ...phone.votes()]).toEqual([`prepare ${laptop.first.id}`])
})

it("moves a vote only at its member's request, and never through a new list of members", () => {
  const ledger = newLedger()
  const phone = `${'p'.repeat(21)}A`
  expect(ledger.findObjection(proposalOf(ada, `device/${bob}`, phone))).toBe('restricted')
  expect(ledger.findObjection(proposalOf(bob, `device/${bob}`, 'not a device'))).toBe('invalid')
  ledger.append(proposalOf(bob, `device/${bob}`, phone))
  const listOf = (devices: string[]) => ({ ...proposalOf(ada, 'members', [bob, eve], 1), devices })
  expect(ledger.findObjection(listOf([ORIGINAL_DEVICE, phone]))).toBe('conflict')
  expect(ledger.findObjection(listOf([phone, phone]))).toBeUndefined()
  ledger.append(listOf([phone, phone]))
  expect([ada, bob, eve].map((peer) => ledger.votingDevice(peer))).toEqual([
    undefined,
    phone,
    phone,
  ])
})

it('lets only the proposer withdraw a proposal, which then stays closed even under new members', () => {
  const ledger = newLedger()
  const proposals = Array.from({ length: 8 }, (_, at) => proposalOf(ada, `key ${at}`, at))
  const target = proposals[7] as SignedProposal

  for (const proposal of proposals) {
    ledger.add(proposal)
  }

  expect(ledger.findObjection(proposalOf(bob, withdrawalKey(target), null))).toBe('restricted')
  const withdrawal = proposalOf(ada, withdrawalKey(target), null)
  expect(ledger.add(withdrawal)).toEqual({ isAdded: true })
  ledger.append(withdrawal)
  expect(ledger.closeForbidden()).toEqual([target])
  ledger.append(proposalOf(ada, 'members', [ada], 1))
  expect(ledger.findObjection(target)).toBe('withdrawn')
})

it("forgets a member's oldest withdrawal without reviving it, and expires nobody else's proposals", () => {
  const ledger = newLedger()
  const waiting = proposalOf(bob, 'slow', 1)
  const closed: SignedProposal[] = []

  const replaced = Array.from({ length: WITHDRAWALS_MAX + 2 }, () => {
    const target = proposalOf(ada, 'key', 1, ledger.lastNumber)
    const withdrawal = proposalOf(ada, withdrawalKey(target), null, ledger.lastNumber)
    expect(ledger.findObjection(withdrawal)).toBeUndefined()
    closed.push(target, withdrawal)
    return ledger.append(withdrawal)
  })

  expect(replaced.filter(Boolean)).toEqual([1, 2])
  expect(closed.filter((each) => ledger.findObjection(each) === undefined)).toEqual([])
  expect(ledger.findObjection(closed[0] as SignedProposal)).toBe('expired')
  expect(ledger.findObjection(waiting)).toBeUndefined()
})

it('counts refusals only from members, and once for each member', () => {
  const { world, peer, effects } = isolatedMember()
  const proposal = world.proposal(peer.id, 0, 'key', 1)
  world.dispatch(peer, { kind: 'propose', proposal })
  const refuse = (from: string) => {
    world.dispatch(peer, {
      kind: 'message',
      from,
      message: { kind: 'answer', proposalId: proposal.id, isApproved: false },
    })

    return effects.some(({ kind }) => kind === 'withdraw')
  }

  expect([EDGE, 'peer 4', 'peer 1', 'peer 1', 'peer 2'].map(refuse)).toEqual([
    false,
    false,
    false,
    false,
    true,
  ])
})

it.each([4, 64])(
  'withdraws a refused proposal among %i members, even if the refusals are lost at first',
  (members) => {
    const world = new World({ members, hostile: 0 }, new Random(1))
    const [proposer] = world.peers as [Peer]
    const proposal = world.proposal(proposer.id, 0, 'key', 1)
    world.withdraws = true
    world.approves = (peer) => world.peers.indexOf(peer) < members / 2
    world.dispatch(proposer, { kind: 'propose', proposal })
    world.moveTo(proposer, 1)
    world.queue.runs(2_000)
    world.reload(proposer)
    world.moveTo(proposer, 0)
    world.queue.runs(20_000)
    expect(world.decisions.map(({ proposal }) => proposal.key)).toEqual([withdrawalKey(proposal)])
    expect(world.peers.filter(({ machine }) => machine?.ledger.open.size)).toEqual([])
  },
)

it('does not let a member veto a pending list of members by moving its vote', () => {
  const ledger = newLedger()
  const [phone, tablet] = [`${'p'.repeat(21)}A`, `${'t'.repeat(21)}A`]
  const list = {
    ...proposalOf(ada, 'members', [ada, bob]),
    devices: [ORIGINAL_DEVICE, ORIGINAL_DEVICE],
  }
  ledger.add(list)
  ledger.append(proposalOf(bob, `device/${bob}`, phone))
  expect(ledger.closeForbidden()).toEqual([])
  ledger.append(list)
  expect([ada, bob].map((peer) => ledger.votingDevice(peer))).toEqual([ORIGINAL_DEVICE, phone])

  // A member that is removed and listed again starts with the device in the list.
  ledger.append(proposalOf(ada, 'members', [ada], 2))
  ledger.append({
    ...proposalOf(ada, 'members', [ada, bob], 3),
    devices: [ORIGINAL_DEVICE, tablet],
  })
  expect(ledger.votingDevice(bob)).toBe(tablet)
})

it('does not let a member use housekeeping to get other keys or values decided without approval', () => {
  const ledger = newLedger()
  expect(ledger.findObjection(proposalOf(bob, `device/${bob}/winner`, ORIGINAL_DEVICE))).toBe(
    'invalid',
  )
  expect(ledger.findObjection(proposalOf(bob, `withdrawn/${bob}/1`, 'text'))).toBe('invalid')
})
