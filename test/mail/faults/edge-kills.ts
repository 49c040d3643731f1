// Clients that are configured with two edges send messages over links and by mail while the first
// edge is killed and restarted. `npm test -- --all` does this once with a few clients
// (failover.faults.test.ts), and `npm run test:long -- mail --edges 400` does it with the given
// number of clients.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { ReadyRoom, ReadyWaypost } from '../../../client/index.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { connectByRelay } from '../../support/clients/relay-client.ts'
import { reportOf } from '../../support/clients/report.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { CROWDED, sleep } from '../traffic/transport.ts'

export interface EdgeKillOptions {
  readonly clients: number
  readonly kills: number
  readonly print?: (line: string) => void
}

const PER_ROOM = 8
const AT_ONCE = 8
/**
 * The intervals between messages over links and between mailed messages, chosen so that one process
 * can keep up.
 */
const messageMs = (clients: number) => Math.max(400, clients * 20)
const mailMs = (clients: number) => Math.max(1_500, clients * 100)
/**
 * Maximum number of mailed messages that a client has waiting for confirmation. Without this limit,
 * a busy machine builds up a backlog in which every `send()` times out, and those messages would
 * not be checked.
 */
const UNCONFIRMED_MAIL_MAX = 2
const MAIL_MS_MAX = 90_000
const OPEN_MS_MAX = 300_000
const BACK_MS_MAX = 60_000
const RETURN_MS_MAX = 150_000
const REST_MS_MAX = 90_000

interface Person {
  readonly waypost: ReadyWaypost
  readonly room: ReadyRoom
  /** How often each message arrived, keyed by its sender and number. */
  readonly heard: Map<string, number>
  /** The time of the first acknowledged message after a kill. */
  talksAtMs: number
}

interface Sent {
  readonly to: Person
  readonly name: string
}

export async function killEdges({ clients, kills, print = () => {} }: EdgeKillOptions) {
  const first = await LocalEdge.start({ vars: CROWDED })

  // Edges share nothing, not even secrets.
  const PASS_SECRET = toBase64url(crypto.getRandomValues(new Uint8Array(32)))
  const second = await LocalEdge.start({ vars: { ...CROWDED, PASS_SECRET } })
  const faults: string[] = []
  const directory = mkdtempSync(join(tmpdir(), 'waypost-kills-'))
  const people = await arrive([first.url, second.url], clients, directory)
  print(`${clients} clients are exchanging messages in ${Math.ceil(clients / PER_ROOM)} rooms`)

  const talk = new Conversations(people)
  const expectMail = async (when: string) => {
    if (!(await talk.confirmsMail())) {
      faults.push(`not all clients could send mail ${when}`)
    }
  }

  await expectMail('to a stranger')
  await expectMail('before the first kill')

  const backMs: number[] = []
  const returnMs: number[] = []

  for (let kill = 0; kill < kills; kill++) {
    const killedMs = performance.now()
    talk.sinceMs = Number.POSITIVE_INFINITY
    await first.kill()

    for (const person of people) {
      person.talksAtMs = 0
    }

    talk.sinceMs = performance.now()

    const isBack = (person: Person) => person.talksAtMs > 0 && isConnectedTo(second, person)
    const notBack = await countLate(people, isBack, BACK_MS_MAX)
    if (notBack > 0) {
      faults.push(`${notBack} clients did not switch to the second edge in time`)
    }

    backMs.push(...people.map(({ talksAtMs }) => talksAtMs - killedMs))
    await expectMail('while the first edge was down')
    await first.up()

    const upMs = performance.now()
    const notReturned = await countLate(people, (one) => isConnectedTo(first, one), RETURN_MS_MAX)
    if (notReturned > 0) {
      faults.push(`${notReturned} clients did not return to the first edge in time`)
    }

    returnMs.push(performance.now() - upMs)
    print(`killed ${kill + 1} times; back within ${Math.round(Math.max(...backMs))} ms`)
    await expectMail('after the first edge returned')

    if (!(await talk.confirmsLinks())) {
      faults.push('not all clients returned to their links after the first edge returned')
    }
  }

  await talk.end()

  const { lost, twice } = await talk.verify()
  if (lost.length > 0) {
    faults.push(`${lost.length} acknowledged messages were lost, such as ${lost[0]}`)
  }

  if (twice.length > 0) {
    faults.push(`${twice.length} messages were received twice, such as ${twice[0]}`)
  }

  await Promise.all(people.map(({ waypost }) => waypost.close()))
  rmSync(directory, { recursive: true, force: true })
  await first.stop()
  await second.stop()

  return { faults, counts: { clients, kills, ...summarize(talk, backMs, returnMs) } }
}

function isConnectedTo(edge: LocalEdge, { waypost, room }: Person): boolean {
  return room.state === 'online' && waypost.status().edge === `${edge.url}/`
}

/** Waits until everyone is done, and resolves to the number of those who were not in time. */
async function countLate(
  people: readonly Person[],
  isDone: (person: Person) => boolean,
  withinMs: number,
): Promise<number> {
  const isInTime = await until(() => people.every(isDone), withinMs)
  return isInTime ? 0 : people.filter((person) => !isDone(person)).length
}

function summarize(talk: Conversations, backMs: readonly number[], returnMs: readonly number[]) {
  const sorted = backMs.toSorted((one, other) => one - other)
  const percentile = (share: number) =>
    Math.round(sorted[Math.min(sorted.length - 1, Math.floor(sorted.length * share))] ?? 0)

  return {
    'acknowledged by link': talk.byLink,
    'acknowledged by mailbox': talk.byMailbox,
    'not acknowledged': talk.failed,
    'talking again, median ms': percentile(0.5),
    'talking again, p99 ms': percentile(0.99),
    'talking again, last ms': percentile(1),
    'all returned, ms': Math.round(Math.max(...returnMs)),
  }
}

class Conversations {
  byLink = 0
  byMailbox = 0
  failed = 0
  /**
   * A sender counts as reconnected only once a message that it sent after this time is
   * acknowledged.
   */
  sinceMs = 0
  readonly #people: readonly Person[]
  readonly #sent: Sent[] = []
  readonly #going: Promise<void>[]
  /** For each client, when it sent the latest message that a mailbox has confirmed. */
  readonly #mailedAtMs = new Map<Person, number>()
  /** For each client, when it sent the latest message that a link has confirmed. */
  readonly #linkedAtMs = new Map<Person, number>()
  #over = false

  constructor(people: readonly Person[]) {
    this.#people = people
    this.#going = people.flatMap((person, i) => {
      const room = i - (i % PER_ROOM)
      const size = Math.min(PER_ROOM, people.length - room)
      const neighbour = people[room + ((i - room + 1) % size)] as Person
      const stranger = people[(i + PER_ROOM) % people.length] as Person

      return [
        this.#speak(person, neighbour, 'm', messageMs(people.length)),
        this.#speak(person, stranger, 'l', mailMs(people.length), UNCONFIRMED_MAIL_MAX),
      ]
    })
  }

  async #speak(
    from: Person,
    to: Person,
    kind: string,
    pauseMs: number,
    unconfirmedMax?: number,
  ): Promise<void> {
    await sleep(Math.random() * pauseMs)

    const under: Promise<void>[] = []
    for (let n = 0; !this.#over; n++) {
      under.push(this.#say(from, to, `${kind}${n}`))
      await Promise.all([sleep(pauseMs), unconfirmedMax && under.at(-unconfirmedMax)])
    }

    await Promise.all(under)
  }

  async #say(from: Person, to: Person, what: string): Promise<void> {
    const beganMs = performance.now()
    try {
      // A message to one tab takes the link, whereas one to a peer's id is mailed.
      const tab = from.room.peers.find(({ id }) => id === to.waypost.id)
      const { via } = await from.waypost.channel('chat').send(what, { to: tab ?? to.waypost.id })
      this.#sent.push({ to, name: `${from.waypost.id} ${what}` })

      if (via === 'mailbox') {
        this.byMailbox++
        this.#mailedAtMs.set(from, beganMs)
      } else {
        this.byLink++
        this.#linkedAtMs.set(from, beganMs)
      }

      if (via !== 'mailbox' && beganMs > this.sinceMs) {
        from.talksAtMs ||= performance.now()
      }
    } catch {
      this.failed++
    }
  }

  /** Resolves to true once every client has sent a new message that a mailbox confirmed. */
  confirmsMail(): Promise<boolean> {
    return this.#confirms(this.#mailedAtMs, MAIL_MS_MAX)
  }

  /**
   * Resolves to true once every client has sent a new message that a link confirmed, so no sender
   * is stuck behind its mail.
   */
  confirmsLinks(): Promise<boolean> {
    return this.#confirms(this.#linkedAtMs, BACK_MS_MAX)
  }

  #confirms(sentAtMs: ReadonlyMap<Person, number>, withinMs: number): Promise<boolean> {
    const sinceMs = performance.now()
    return until(
      () => this.#people.every((person) => (sentAtMs.get(person) ?? 0) > sinceMs),
      withinMs,
    )
  }

  async end(): Promise<void> {
    this.#over = true
    await Promise.race([Promise.all(this.#going), sleep(REST_MS_MAX)])
  }

  /** Waits for messages that a mailbox has acknowledged and not delivered yet. */
  async verify(): Promise<{ lost: string[]; twice: string[] }> {
    const isLost = ({ to, name }: Sent) => !to.heard.has(name)
    await until(() => !this.#sent.some(isLost), REST_MS_MAX)

    const twice = this.#people.flatMap(({ heard }) =>
      [...heard].flatMap(([name, n]) => (n > 1 ? [name] : [])),
    )
    return { lost: this.#sent.filter(isLost).map(({ name }) => name), twice }
  }
}

async function arrive(
  edges: readonly string[],
  clients: number,
  directory: string,
): Promise<Person[]> {
  const people: Person[] = []
  for (let from = 0; from < clients; from += AT_ONCE) {
    const some = Array.from({ length: Math.min(AT_ONCE, clients - from) }, async (_, i) => {
      const identity = `person-${from + i}`
      const waypost = await connectByRelay(edges, { identity, directory })
      const heard = new Map<string, number>()
      waypost.channel('chat').on('message', (what, { from }) => {
        const name = `${from.id} ${what}`
        heard.set(name, (heard.get(name) ?? 0) + 1)
      })

      const name = `room ${Math.floor((from + i) / PER_ROOM)}`
      const room = await waypost.room(name, { timeoutMs: 300_000 }).ready
      return { waypost, room, heard, talksAtMs: 0 }
    })

    people.push(...(await Promise.all(some)))
  }

  const isOpen = ({ waypost }: Person) =>
    reportOf(waypost).mail?.state === 'open' &&
    reportOf(waypost).edges?.every(({ state }) => state === 'healthy')
  if (!(await until(() => people.every(isOpen), OPEN_MS_MAX))) {
    throw new Error('not all mailboxes are open')
  }

  return people
}

async function until(done: () => boolean | undefined, withinMs: number): Promise<boolean> {
  const endMs = performance.now() + withinMs
  while (!done()) {
    if (performance.now() > endMs) {
      return false
    }

    await sleep(50)
  }

  return true
}
