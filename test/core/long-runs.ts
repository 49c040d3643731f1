// Long-running tests for rooms and links. In the comments below, N is the size that is given on the
// command line.

import { spawnSync } from 'node:child_process'
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { root } from '../../scripts/paths.ts'
import { measureRealRoom } from '../rooms/real-room.ts'
import { crowdedRoom, measureOverload } from '../sim/clients/scenarios/crowded-room.ts'
import { clientSchedules, clientTrace } from '../sim/clients/schedules.ts'
import type { LongRun, LongRunResult, LongRuns } from '../support/long-run.ts'
import { playOutages } from './failover/outages.ts'
import { floodAsAProgram } from './flood/program.ts'
import { playStreamSchedules } from './streams/schedule.ts'
import { meetVisitors } from './webrtc/visitors.ts'

function vitest(args: readonly string[], variables: Record<string, number>): LongRunResult {
  const { status } = spawnSync('vitest', ['run', ...args], {
    cwd: root,
    env: Object.assign({}, process.env, variables),
    stdio: 'inherit',
    shell: process.platform === 'win32',
  })

  return { faults: status === 0 ? [] : [`vitest run ${args.join(' ')} failed`], counts: {} }
}

/** Runs a test from `npm test -- --all` at a larger size. */
function larger(file: string, variable: 'FUZZ_TIMES' | 'CROWD' | 'KILLS'): LongRun['run'] {
  return (size) => vitest([file], { [variable]: size })
}

function repeatProperties(times: number, firstSeed: number): LongRunResult {
  const files = globSync('test/**/*.test.ts', { cwd: root, exclude: ['**/node_modules'] }).filter(
    (path) => /from '(fast-check|\.\/properties\.ts)'/.test(readFileSync(join(root, path), 'utf8')),
  )

  for (let seed = firstSeed; seed < firstSeed + times; seed++) {
    if (vitest(['--project', 'machines', ...files], { PROPERTY_SEED: seed }).faults.length > 0) {
      return { faults: [`a property failed with PROPERTY_SEED=${seed}`], counts: {} }
    }
  }

  return { faults: [], counts: {} }
}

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
  'real-room': { size: 100, run: (size, { print }) => measureRealRoom(size, print) },
  /** Runs random schedules of streams over two links. */
  streams: { size: 10_000, run: (count, { seed }) => playStreamSchedules(count, seed) },
  /** Runs the property tests of all machines N times, with a different seed each time. */
  properties: { size: 10, run: (times, { seed }) => repeatProperties(times, seed) },
  /** Sends a room N times as many hostile frames as `npm test -- --all` does. */
  fuzz: { size: 16, run: larger('test/rooms/signaling-room/fuzz.edge.test.ts', 'FUZZ_TIMES') },
  /** Joins N members to one room. */
  crowd: { size: 1_000, run: larger('test/rooms/signaling-room/rooms.edge.test.ts', 'CROWD') },
  /** A Chromium tab meets N visitors one after another, and must reach each of them directly. */
  visitors: { size: 300, run: meetVisitors },
  /** Kills a process N times while it writes to its storage. */
  storage: { size: 100, run: larger('test/core/identity/storage.faults.test.ts', 'KILLS') },
  /** Floods an edge with N hostile requests per second, while 500 clients use it. */
  flood: { size: 1_500, run: (perSecond, { print }) => floodAsAProgram(perSecond, print) },
  /**
   * Kills and freezes the first of two edges while N clients use it, and measures how quickly they
   * fail over.
   */
  outages: { size: 200, run: (clients, { print }) => playOutages(clients, print) },
}
