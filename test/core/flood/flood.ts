// Floods an edge while honest users are connected, and measures their latency before, during and
// after the flood. The edge, the users and the attackers run on one machine, so the attackers take
// CPU time away from the edge, which real attackers would not.

import { type ChildProcess, fork } from 'node:child_process'
import { cpuSeconds } from '../../../bench/process-cost.ts'
import { logStreams } from '../../support/servers/child-output.ts'
import { type EdgeVars, LocalEdge } from '../../support/servers/local-edge.ts'
import type { Tally } from './tally.ts'

export interface FloodTerms {
  readonly people: number
  readonly connections: number
  /** Total number of actions per second across all attackers. */
  readonly perSecond: number
  readonly calmMs: number
  readonly floodMs: number
  /** Whether to include the attacks that need a valid pass. Defaults to true. */
  readonly hasPasses?: boolean
  readonly vars?: EdgeVars
  /** An optional task that runs during the flood. Its signal is aborted when the flood ends. */
  readonly meanwhile?: (edge: LocalEdge, signal: AbortSignal) => Promise<void>
  readonly print?: (line: string) => void
}

export interface FloodStory {
  readonly before: Tally
  readonly during: Tally
  readonly after: Tally
  /** CPU time of the edge, as a share of one core. */
  readonly edgeShare: Readonly<Record<'before' | 'during' | 'after', number>>
  /** Number of hostile actions, by kind and outcome. */
  readonly hostile: Readonly<Record<string, number>>
}

type Phase = 'before' | 'during' | 'after'

class Child {
  readonly #process: ChildProcess
  readonly #heard: Record<string, unknown>[] = []
  #changed: () => void = () => {}

  constructor(file: string) {
    this.#process = fork(new URL(file, import.meta.url), {
      execArgv: ['--no-warnings'],
      silent: true,
    })
    logStreams(this.#process.stdout, this.#process.stderr)
    this.#process.on('message', (message) => {
      this.#heard.push(message as Record<string, unknown>)
      this.#changed()
    })
  }

  say(message: object | string): void {
    this.#process.send(message)
  }

  async hears<Message>(name: string): Promise<Message> {
    for (;;) {
      const at = this.#heard.findIndex((message) => name in message)
      if (at >= 0) {
        return this.#heard.splice(at, 1)[0] as Message
      }

      if (this.#process.exitCode !== null) {
        throw new Error(`a child process exited with code ${this.#process.exitCode}`)
      }

      await new Promise<void>((resolve) => {
        this.#changed = resolve
        this.#process.once('exit', () => resolve())
      })
    }
  }

  end(): void {
    this.#process.kill()
  }
}

const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))

export async function flood(terms: FloodTerms): Promise<FloodStory> {
  const {
    people,
    connections,
    perSecond,
    calmMs,
    floodMs,
    vars = {},
    meanwhile,
    print = () => {},
  } = terms

  const edge = await LocalEdge.start({ vars })
  const [honest, hostile] = [new Child('./honest.ts'), new Child('./hostile.ts')]

  try {
    await Promise.all([honest.hears('ready'), hostile.hears('ready')])
    honest.say({ settle: { port: edge.port, people } })
    await honest.hears('settled')
    honest.say({ phase: 'arriving' })
    await honest.hears('over')

    const edgeShare = { before: 0, during: 0, after: 0 }
    const phase = async (name: Phase, ms: number) => {
      const usedBefore = cpuSeconds(edge.pid)
      await sleep(ms)
      edgeShare[name] = Math.round(((cpuSeconds(edge.pid) - usedBefore) / ms) * 100_000) / 100
      honest.say({ phase: name })

      const { tally } = await honest.hears<{ tally: Tally }>('over')
      print(`${name}: ${JSON.stringify(tally)}`)
      return tally
    }

    const before = await phase('before', calmMs)
    hostile.say({
      flood: { port: edge.port, connections, perSecond, hasPasses: terms.hasPasses ?? true },
    })

    const flooding = new AbortController()
    const measure = phase('during', floodMs).finally(() => flooding.abort())
    const [during] = await Promise.all([measure, meanwhile?.(edge, flooding.signal)])
    hostile.say('stop')

    const { outcomes } = await hostile.hears<{ outcomes: Record<string, number> }>('outcomes')
    const after = await phase('after', calmMs)
    return { before, during, after, edgeShare, hostile: outcomes }
  } finally {
    honest.end()
    hostile.end()
    await edge.stop()
  }
}
