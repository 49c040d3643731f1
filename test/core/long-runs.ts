// Long-running tests for rooms and links. In the comments below, N is the size that is given on the
// command line.

import { measureRealRoom } from '../rooms/real-room.ts'
import { crowdedRoom, measureOverload } from '../sim/clients/scenarios/crowded-room.ts'
import { clientSchedules, clientTrace } from '../sim/clients/schedules.ts'
import type { LongRuns } from '../support/long-run.ts'
import { playOutages } from './failover/outages.ts'
import { floodAsAProgram } from './flood/program.ts'
import { playStreamSchedules } from './streams/schedule.ts'
import { meetVisitors } from './webrtc/visitors.ts'

export const runs: LongRuns = {
  /**
   * Runs complete clients through random fault schedules, and checks the results against
   * docs/guarantees.md.
   */
  clients: clientSchedules,
  /** Prints a full trace of the `clients` schedule that has the given seed. */
  'client-trace': clientTrace,
  /** Measures what a room of N members costs. We publish the results for 100 and 300. */
  'crowded-room': crowdedRoom,
  /** Fills a simulated room of N members whose devices are far too slow. */
  'overloaded-room': { size: 30, run: measureOverload },
  /** Checks the counts of `crowded-room` with N real clients against workerd. */
  'real-room': { size: 100, run: measureRealRoom },
  /** Runs random schedules of streams over two links. */
  streams: { size: 10_000, run: (count, { seed }) => playStreamSchedules(count, seed) },
  /** A Chromium tab meets N visitors one after another, and must reach each of them directly. */
  visitors: { size: 300, run: meetVisitors },
  /** Floods an edge with N hostile requests per second, while 500 clients use it. */
  flood: { size: 1_500, run: floodAsAProgram },
  /**
   * Kills and freezes the first of two edges while N clients use it, and measures how quickly they
   * fail over.
   */
  outages: { size: 200, run: playOutages },
}
