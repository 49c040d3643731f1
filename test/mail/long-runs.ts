// The long runs for mail, in which messages must survive edge crashes, client crashes and broken
// connections.

import type { LongRuns } from '../support/long-run.ts'
import { killEdges } from './faults/edge-kills.ts'
import { killPeople } from './faults/kills.ts'
import { killAgainAndAgain } from './faults/mailbox-kills.ts'

const CUTS_PER_KILL = 5

export const runs: LongRuns = {
  /** Kills the edge while senders and owners are using its mailboxes. */
  kills: {
    size: 200,
    run: (kills, options) => killAgainAndAgain({ ...options, kills, cutsPerKill: 0 }),
  },
  /** Also breaks every connection in the middle of a frame, several times between two kills. */
  cuts: {
    size: 200,
    run: (cuts, options) =>
      killAgainAndAgain({
        ...options,
        kills: Math.ceil(cuts / CUTS_PER_KILL),
        cutsPerKill: CUTS_PER_KILL,
      }),
  },
  /** Kills clients that send each other mail, and sometimes the edge. */
  clients: {
    size: 200,
    run: (kills, options) => killPeople({ ...options, kills, edgeShare: 0.25, cutShare: 0.5 }),
  },
  /**
   * Kills one of two edges while clients send messages over links and by mail. The size is the
   * number of clients, and at least 16, because mail goes to another room of eight.
   */
  edges: { size: 200, run: (clients, { print }) => killEdges({ clients, kills: 1, print }) },
}
