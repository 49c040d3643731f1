// Runs many decisions from a seed, either under attack or, in order to measure latency, without any
// faults.

import type { MemberMachine } from '../../../../protocol/features/agreement/member/machine.ts'
import { EDGE, type SignedProposal } from '../../../../protocol/features/agreement/types.ts'
import { Random } from '../../../sim/random.ts'
import { Attacker, TACTICS, type Tactic } from './attacker.ts'
import { addLosses, countWrongStates, forgeSnapshots, TINY_LIMITS } from './pruning.ts'
import { type Peer, World, type WorldOptions } from './world.ts'

export interface Setup extends WorldOptions {
  readonly decisions: number
  readonly seed: number | string
  readonly tactics?: readonly Tactic[]
  /** Whether to inject partitions, reloads, refusals, membership changes and pruning. Default: true. */
  readonly hasFaults?: boolean
  /** Maximum duration of the attack on each decision. By default, it is chosen from the seed. */
  readonly attackMs?: number
  /** Called with each agreement when it ends. */
  ended?(world: World): void
}

/** Number of decisions after which an agreement is replaced by a new one. */
const HISTORY = 40

const newCounts = () => ({
  decided: 0,
  /** Decision numbers with certificates for two proposals, whether or not any peer saw both. */
  forks: 0,
  /** Decisions that were still open five minutes after the attack had ended. */
  undecided: 0,
  /** How often a peer or the edge had a state, or was told an outcome, that is not the true one. */
  wrongStates: 0,
  skips: 0,
  refusedStates: 0,
  ledByMembers: 0,
  edgeAccused: 0,
  partitions: 0,
  reloads: 0,
  epochs: 0,
})
export type Counts = ReturnType<typeof newCounts>

export function percentiles(times: number[]): { p50: number; p99: number } {
  times.sort((a, b) => a - b)
  const at = (share: number) => times[Math.ceil(times.length * share) - 1] ?? Number.NaN
  return { p50: at(0.5), p99: at(0.99) }
}

export function attacked(setup: Setup): Counts & { p50: number; p99: number } {
  const counts = newCounts()
  const times: number[] = []

  for (
    let run = 0;
    counts.decided + counts.forks < setup.decisions && counts.undecided < setup.decisions;
    run++
  ) {
    const limits = setup.hasFaults === false ? {} : { limits: TINY_LIMITS }
    const world = new World({ ...setup, ...limits }, new Random(`${setup.seed}/${run}`))
    const attacker = new Attacker(world)
    world.adversary = attacker
    watch(world, counts)

    if (setup.hasFaults !== false) {
      world.approves = () => world.random.chance(0.98)
      forgeSnapshots(world)
    }

    while (world.decisions.length < HISTORY && counts.decided < setup.decisions) {
      const beganAtMs = world.queue.nowMs
      const isDecided = decideOne(world, attacker, setup, counts)

      if (attacker.forks.size > 0) {
        break
      }

      counts.wrongStates += countWrongStates(world)
      counts[isDecided ? 'decided' : 'undecided']++

      if (!isDecided) {
        break
      }

      times.push(world.queue.nowMs - beganAtMs)
    }

    counts.forks += attacker.forks.size
    counts.ledByMembers += world.decisions.filter(({ round }) => round > 0).length
    counts.epochs += world.decisions.filter(({ proposal }) => proposal.key === 'members').length
    setup.ended?.(world)
  }

  return { ...counts, ...percentiles(times) }
}

function watch(world: World, counts: Counts): void {
  let isAccused = false
  world.observe = (_, effect) => {
    if (effect.kind === 'conflictingOffers' && !isAccused) {
      isAccused = true
      counts.edgeAccused++
    } else if (effect.kind === 'stateRefused') {
      counts.refusedStates++
    } else if (effect.kind === 'saveDecisions' && effect.added.length > 1) {
      counts.skips++
    } else if (effect.kind === 'proposalLost' && effect.objection === 'conflict') {
      const hasWon = world.decisions.some(({ proposal }) => proposal === effect.proposal)
      counts.wrongStates += Number(hasWon)
    }
  }
}

const machineOf = ({ machine }: Peer) => machine as MemberMachine

/**
 * Makes a proposal from an honest member that knows all decisions. Returns undefined if no such
 * member exists.
 */
function propose(
  world: World,
  key: string,
  makeValue: (members: readonly string[]) => unknown,
): SignedProposal | undefined {
  const seen = world.decisions.length
  const able = world.honest.filter(
    ({ id, machine }) =>
      machine?.ledger.nextNumber === seen + 1 && machine.ledger.epoch.isValidator(id),
  )
  if (able.length === 0) {
    return undefined
  }

  const peer = world.random.pick(able)
  const proposal = world.proposal(
    peer.id,
    seen,
    key,
    makeValue(machineOf(peer).ledger.epoch.members),
  )
  world.dispatch(peer, { kind: 'propose', proposal })

  return proposal
}

function decideOne(world: World, attacker: Attacker, setup: Setup, counts: Counts): boolean {
  const { random, queue } = world

  // Most peers learn the last decision before the next proposal.
  queue.runs(random.pick([50, 300, 300]))
  const number = world.decisions.length + 1
  const listed = world.decisions.findLast(({ proposal }) => proposal.key === 'members')?.proposal
    .value
  const members = (listed ?? (world.founding.value as string[]).slice(1)) as string[]
  const hasFaults = setup.hasFaults !== false
  const key = hasFaults && random.chance(0.05) ? 'members' : `key ${random.below(3)}`
  const makeValue = () => (key === 'members' ? swapOne(world, members) : random.below(1_000))
  const own = () => {
    const proposal = world.proposal(
      world.hostile[0]?.id ?? (members[0] as string),
      number - 1,
      key,
      makeValue(),
    )

    world.send(proposal.proposer, EDGE, { kind: 'proposal', proposal })
    return proposal
  }

  const first = propose(world, key, makeValue) ?? own()
  const second = (random.chance(0.3) ? propose(world, key, makeValue) : undefined) ?? own()
  attacker.begin(number, random.pick(setup.tactics ?? TACTICS), members, [first, second])

  const attackMs = setup.attackMs ?? random.pick([2_000, 8_000, 40_000])
  if (hasFaults) {
    addFaults(world, counts, 8_000)
    addLosses(world)
  }

  const isOver = () => world.decisions.length >= number || attacker.forks.size > 0
  if (queue.runUntil(isOver, attackMs)) {
    return true
  }

  attacker.relent()

  // Proposes again if needed, because the proposers may have reloaded, or too few members may have
  // approved.
  for (let waits = 0; waits < 15; waits++) {
    if (queue.runUntil(isOver, 20_000)) {
      return true
    }

    propose(world, key, makeValue)
  }

  return false
}

/** Replaces an honest member with the one peer that is not a member. */
function swapOne(world: World, members: readonly string[]): string[] {
  const outside = world.honest.find(({ id }) => !members.includes(id)) as Peer
  const leaving = world.random.pick(world.honest).id
  return members.map((id) => (id === leaving ? outside.id : id))
}

function addFaults(world: World, counts: Counts, withinMs: number): void {
  const { random, queue, honest } = world
  if (random.chance(0.2)) {
    const peers = Array.from({ length: 1 + random.below(Math.min(8, honest.length)) }, () =>
      random.pick(honest),
    )
    counts.reloads += peers.length

    for (const peer of peers) {
      queue.after(random.below(withinMs), () => world.reload(peer))
    }
  }

  if (!random.chance(0.1)) {
    return
  }

  counts.partitions++
  const [fromMs, share] = [random.below(1_000), random.pick([0.2, 0.5, 1])]
  const cut = honest.filter(() => random.chance(share))
  queue.after(fromMs, () => {
    for (const peer of cut) {
      world.moveTo(peer, 1)
    }
  })

  queue.after(fromMs + random.below(withinMs), () => {
    for (const peer of cut) {
      world.moveTo(peer, 0)
    }
  })
}

/** Measures the time from `propose` until the proposer has the certificate. */
export function undisturbed({
  members,
  decisions,
  seed,
}: Pick<Setup, 'members' | 'decisions' | 'seed'>) {
  const times: number[] = []
  for (let run = 0; times.length < decisions; run++) {
    const world = new World({ members, hostile: 0 }, new Random(`${seed}/${run}`))
    for (let number = 1; number <= HISTORY && times.length < decisions; number++) {
      world.queue.runs(1_000)
      const beganAtMs = world.queue.nowMs
      const { ledger } = machineOf(
        world.byId.get(propose(world, 'key', () => number)?.proposer ?? '') as Peer,
      )
      world.queue.runUntil(() => ledger.nextNumber > number, 60_000)
      times.push(world.queue.nowMs - beganAtMs)
    }
  }

  return percentiles(times)
}
