// Processes with persistent identities send each other mail while they and the edge are killed at
// random. `npm test -- --all` performs a few kills, and `npm run test:long -- mail --clients 100`
// performs a hundred.

import { type ChildProcess, spawn } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { root } from '../../../scripts/paths.ts'
import { FlakyProxy } from '../../support/network/flaky-proxy.ts'
import { seeded } from '../../support/seeded-random.ts'
import { logStreams } from '../../support/servers/child-output.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import type { PersonEvent } from '../support/person.ts'
import { CROWDED, sleep } from '../traffic/transport.ts'
import { MailRecord } from './delivery-record.ts'

export interface ClientKillOptions {
  readonly kills: number
  /** The probability that a kill targets the edge. Half of those kills also kill a client. */
  readonly edgeShare: number
  /** Probability that all connections break in the middle of a frame before a kill. */
  readonly cutShare: number
  readonly seed: number
  readonly print?: (line: string) => void
}

const NAMES = ['alice', 'bob', 'carol']
const CALM_EVENTS = 40
const CALM_MS = 2_000
const CALM_MS_MAX = 15_000
const OPEN_MS_MAX = 60_000
const REST_MS_MAX = 60_000

class Person {
  /** Set once the client's mailbox has opened for the first time. */
  id = ''
  readonly #name: string
  readonly #record: MailRecord
  #child: ChildProcess | undefined
  #ended: Promise<unknown> = Promise.resolve()
  #life = -1
  events = 0
  isOpen = false
  status = { outbox: 0, inbox: 0 }

  constructor(name: string, record: MailRecord) {
    this.#name = name
    this.#record = record
  }

  /** Starts the client's process, which sends numbered messages to these peers. */
  up(url: string, directory: string, peers: readonly Person[]): void {
    const numbers = Object.fromEntries(peers.map(({ id }) => [id, this.#record.next(this.id, id)]))
    const path = join(root, 'test', 'mail', 'support', 'person.ts')
    const args = ['--disable-warning=ExperimentalWarning', path, url, directory, this.#name]
    const child = spawn(process.execPath, [...args, JSON.stringify(numbers)], {
      cwd: root,
      stdio: ['pipe', 'pipe', 'pipe'],
    })
    logStreams(child.stderr)

    const life = ++this.#life
    this.isOpen = false
    this.#child = child

    const lines = createInterface({ input: child.stdout })
    this.#ended = Promise.all([
      new Promise((resolve) => lines.once('close', resolve)),
      new Promise((resolve) => child.once('exit', resolve)),
    ])
    lines.on('line', (line) => this.#said(life, line))
  }

  /** Makes the client stop sending new messages. */
  rest(): void {
    this.status = { outbox: -1, inbox: -1 }
    this.#child?.stdin?.write('rest\n')
  }

  /** Kills the process, and resolves when all of its output has been read. */
  async kill(): Promise<void> {
    this.#child?.kill('SIGKILL')
    this.#record.killed(this.id)
    await this.#ended
  }

  #said(life: number, line: string): void {
    // A kill may truncate the last line.
    if (!line.endsWith('}')) {
      return
    }

    const said = JSON.parse(line) as PersonEvent
    if (said.kind === 'status') {
      this.status = said
    } else {
      this.events++

      if (said.kind === 'open') {
        this.id = said.id
        this.isOpen = true
      }

      this.#record.note(this.id, life, said)
    }
  }
}

async function until(isSo: () => boolean, mostMs: number): Promise<void> {
  const endMs = performance.now() + mostMs
  while (!isSo() && performance.now() < endMs) {
    await sleep(20)
  }
}

export async function killPeople({ kills, edgeShare, cutShare, seed, print }: ClientKillOptions) {
  const random = seeded(seed)
  const directory = mkdtempSync(join(tmpdir(), 'waypost-people-'))
  const edge = await LocalEdge.start({ vars: CROWDED })
  const proxy = await FlakyProxy.before(edge.port)
  const record = new MailRecord()
  const people = NAMES.map((name) => new Person(name, record))

  try {
    const up = (person: Person, counting = true) =>
      person.up(proxy.url, directory, counting ? people.filter((each) => each !== person) : [])

    for (const person of people) {
      up(person, false)
    }

    await until(() => people.every(({ isOpen }) => isOpen), OPEN_MS_MAX)

    for (const person of people) {
      await person.kill()
      up(person)
    }

    let [edgeKills, cuts] = [0, 0]
    const calm = async () => {
      const [byTime, target] = [random() < 0.3, events() + 1 + random() * CALM_EVENTS]
      if (byTime) {
        await sleep(random() * CALM_MS)
      } else {
        await until(() => events() >= target, CALM_MS_MAX)
      }
    }

    const events = () => people.reduce((sum, person) => sum + person.events, 0)
    for (let kill = 1; kill <= kills; kill++) {
      await calm()

      if (random() < cutShare) {
        cuts++
        proxy.cutMidway()
        await calm()
      }

      const person = people[Math.floor(random() * people.length)] as Person
      const edgeToo = random() < edgeShare
      const alone = edgeToo && random() < 0.5
      await Promise.all([alone ? undefined : person.kill(), edgeToo ? edge.kill() : undefined])

      if (edgeToo) {
        edgeKills++
      }

      if (edgeToo) {
        await edge.up()
      }

      if (alone) {
        await calm()
        await person.kill()
      }

      up(person)

      if (kill % 10 === 0) {
        print?.(`${kill} kills: ${JSON.stringify(record.counts)}, ${record.faults.length} faults`)
      }
    }

    for (const person of people) {
      person.rest()
    }

    const isDone = () =>
      record.isAllHeard && people.every(({ status }) => status.outbox === 0 && status.inbox === 0)
    await until(isDone, REST_MS_MAX)
    record.close()

    return { faults: record.faults, counts: { kills, edgeKills, cuts, ...record.counts } }
  } finally {
    await Promise.all(people.map((person) => person.kill()))
    await proxy.close()
    await edge.stop()
    rmSync(directory, { recursive: true, force: true })
  }
}
