// Runs real clients against the packaged edge in the production-like mode, using the default
// intervals but an accelerated clock.
//
// The clocks of the edge and of this process move forward together, one second at a time. After
// each step, the simulation waits until both sides have finished the work that became due, so that
// no request is in flight during a jump. The clock of the whole process is replaced, which is why
// each scenario runs in a process of its own.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { performance } from 'node:perf_hooks'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Meters, startEdge, type TestEdge } from '../../cli/test-edge.ts'
import { createToken } from '../../client/features/server/index.ts'
import type { ReadyWaypost } from '../../client/index.ts'
import { createClient } from '../../client/node.ts'
import { connect as connectByRelay } from '../../test/support/clients/relay-client.ts'
import { installClock, jump } from '../../test/support/time/jumping-clock.ts'

const STEP_MS = 1_000
const TOKEN_SECRET = 'a secret for measuring costs that no deployment has'
/**
 * The process counts as idle if its event loop utilization during a short pause is below this
 * value.
 */
const IDLE_UTILIZATION = 0.25
const IDLE_CHECKS_MAX = 200

export interface Setup {
  /** The edge admits only users with a token. */
  readonly closed?: boolean
  /** Clients connect to each other with WebRTC. Otherwise the edge relays everything. */
  readonly direct?: boolean
}

export interface Pace {
  readonly visitSeconds: number
  readonly isRealTime: boolean
}

export class Simulation implements AsyncDisposable {
  readonly edge: TestEdge
  /** Further clocks that must move with the others, such as that of a browser. */
  readonly clocks: ((ms: number) => Promise<unknown>)[] = []
  readonly visitSeconds: number
  readonly #setup: Setup
  readonly #isRealTime: boolean
  readonly #directory = mkdtempSync(join(tmpdir(), 'waypost-cost-'))

  private constructor(edge: TestEdge, setup: Setup, { visitSeconds, isRealTime }: Pace) {
    this.visitSeconds = visitSeconds
    this.edge = edge
    this.#setup = setup
    this.#isRealTime = isRealTime
  }

  static async start(setup: Setup, pace: Pace): Promise<Simulation> {
    // A low difficulty does not affect the results, because verifying a proof of work always costs
    // the edge the same.
    const vars = { PROOF_OF_WORK_BITS: 4, ...(setup.closed && { TOKEN_SECRET }) }
    const edge = await startEdge({
      cloud: true,
      vars,
      onLog: (line) => process.stderr.write(`${line}\n`),
    })

    installClock()
    return new Simulation(edge, setup, pace)
  }

  /**
   * Connects a user from a separate IP address. With `hasIdentity`, the user has a persistent
   * identity and a mailbox.
   */
  connect(user: string, hasIdentity = false): Promise<ReadyWaypost> {
    const { closed, direct } = this.#setup
    const options = {
      ...(closed && { token: () => createToken(TOKEN_SECRET, { userId: user }) }),
      ...(hasIdentity && { identity: user, directory: this.#directory }),
    }
    const { url } = this.edge

    return direct
      ? createClient({ edge: url, ...options, tcp: false }).ready
      : connectByRelay(url, options)
  }

  /** Lets time pass, and calls `act` with the number of each second. */
  async run(seconds: number, act?: (second: number) => unknown): Promise<void> {
    const startMs = Date.now()
    for (let second = 0; Date.now() < startMs + seconds * 1_000; second++) {
      await act?.(second)
      await idle()

      const stepMs = Math.max(0, startMs + (second + 1) * STEP_MS - Date.now())
      if (this.#isRealTime) {
        await sleep(stepMs)
      } else {
        await this.#step(stepMs)
      }
    }
  }

  /** Lets time pass while no client is connected. */
  async skip(seconds: number): Promise<void> {
    await idle()
    await this.#step(seconds * 1_000)
  }

  async measure(work: () => Promise<unknown>): Promise<Meters> {
    await this.edge.resetMeters()
    await work()
    return this.edge.meters()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.edge.close()
    rmSync(this.#directory, { recursive: true, force: true })
  }

  async #step(ms: number): Promise<void> {
    await this.edge.advance(ms, { assumePings: false })
    jump(ms)

    for (const advance of this.clocks) {
      await advance(ms)
    }

    await idle()

    // This returns when the edge has responded to everything that the clients sent in this step.
    await this.edge.advance(0, { assumePings: false })
  }
}

async function idle(): Promise<void> {
  for (let checks = 0; checks < IDLE_CHECKS_MAX; checks++) {
    const before = performance.eventLoopUtilization()
    await sleep(2)

    if (performance.eventLoopUtilization(before).utilization < IDLE_UTILIZATION) {
      return
    }
  }
}
