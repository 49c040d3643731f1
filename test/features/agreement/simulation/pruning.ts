// Adds pruning to the random schedules: losses that leave a peer or the edge far behind, senders
// that forge their snapshots, and a check of every state against the whole history.

import type { History } from '../../../../protocol/features/agreement/history.ts'
import type { Certificate } from '../../../../protocol/features/agreement/types.ts'
import type { World } from './world.ts'

/** Almost everyone who falls behind needs a snapshot, which has about two decisions in a page. */
export const TINY_LIMITS = { recentDecisions: 2, pageBytes: 30_000 }

/** Now and then, restores the edge from an old backup, or lets a peer lose stored decisions. */
export function addLosses(world: World): void {
  const { random } = world

  if (random.chance(0.05)) {
    world.restoreEdge(random.below(world.decisions.length + 1))
  }

  // A quorum may need this peer's vote, and it may be the only one with the newest decision.
  const peer = random.pick(world.honest)
  if (random.chance(0.1) && world.log.ledger.lastNumber === world.decisions.length) {
    for (const number of peer.disk.keys()) {
      if (random.chance(0.8)) {
        peer.disk.delete(number)
      }
    }

    world.reload(peer)
  }
}

/** Changes a tenth of all pages in one of the ways that need no forged signature. */
export function forgeSnapshots(world: World): void {
  const { random } = world

  world.tamper = (_from, message) => {
    if (message.kind !== 'snapshot' || !random.chance(0.1)) {
      return message
    }

    const victim = random.pick(message.decisions)
    const others = message.decisions.filter((each) => each !== victim)
    const older = world.decisions
      .slice(message.number - 1, victim.number - 1)
      .filter(({ proposal }) => proposal.key === victim.proposal.key)
      .slice(-1)

    return random.pick([
      { ...message, decisions: others },
      { ...message, decisions: [...others, ...older].sort((a, b) => a.number - b.number) },
      { ...message, isLast: !message.isLast },
    ])
  }
}

/** Counts the honest peers, and the edge, whose state is not what all decisions so far lead to. */
export function countWrongStates({ honest, log, decisions }: World): number {
  const describeState = (certificates: readonly Certificate[]) => {
    const slotOf = ({ number, proposal }: Certificate) =>
      proposal.key === 'members' ? number : proposal.key
    const newest = new Map(certificates.map((each) => [slotOf(each), each]))

    return [...newest.values()]
      .map(({ number, proposal }) => `${number} ${proposal.id}`)
      .sort()
      .join()
  }

  const isWrong = (history: History) =>
    describeState(history.decisions) !==
    describeState(decisions.slice(0, history.ledger.lastNumber))

  return [log, ...honest.flatMap(({ machine }) => machine ?? [])].filter(({ history }) =>
    isWrong(history),
  ).length
}
