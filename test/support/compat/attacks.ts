// Attacks a compatibility route over real connections, while two honest clients exchange messages.

import { setTimeout } from 'node:timers/promises'
import { residentKilobytes } from '../../../bench/process-cost.ts'
import type { LongRunResult } from '../long-run.ts'
import type { RawSocket } from '../network/raw-socket.ts'
import { seeded } from '../seeded-random.ts'
import type { LocalEdge } from '../servers/local-edge.ts'
import { type CompatWire, openClient } from './wire.ts'

const ODD_VALUES = [
  ...['null', '0', '-1', '1e999', 'true', '""', '"__proto__"', '"\\ud800"', '[]', '[null]', '{}'],
  ...[
    '{"length":1e9}',
    '{"toString":0}',
    `"${'x'.repeat(20_000)}"`,
    `[${Array(3_000).fill('1e20')}]`,
  ],
  `${'['.repeat(20_000)}${']'.repeat(20_000)}`,
]
const ATTACKERS = 8
const HOLE = 'the odd value'

class Conversation {
  readonly #wire: CompatWire
  readonly #sockets: readonly [RawSocket, RawSocket]
  sent = 0

  constructor(wire: CompatWire, alice: RawSocket, bob: RawSocket) {
    this.#wire = wire
    this.#sockets = [alice, bob]
  }

  static async start(wire: CompatWire, port: number): Promise<Conversation> {
    const alice = await openClient(wire, port, ['alice', 'honest'])
    const bob = await openClient(wire, port, ['bob', 'honest'])

    // Order is not guaranteed across connections, so the first message may overtake Bob's greeting.
    while (!bob.texts.some((text) => text.includes('hello'))) {
      alice.send(wire.message('alice', 'bob', 'honest', 'hello'))
      await setTimeout(50)
    }

    return new Conversation(wire, alice, bob)
  }

  /**
   * Sends the next message, alternating between Alice and Bob. Resolves on delivery, and rejects if
   * a socket was closed.
   */
  async step(): Promise<void> {
    const text = `message ${++this.sent};`
    const [alice, bob] = this.#sockets
    const turn =
      this.sent % 2 === 1
        ? { from: alice, to: bob, sender: 'alice', recipient: 'bob' }
        : { from: bob, to: alice, sender: 'bob', recipient: 'alice' }
    const { from, to, sender, recipient } = turn

    from.texts.length = 0
    to.texts.length = 0
    from.send(this.#wire.message(sender, recipient, 'honest', text))

    const timeout = setTimeout(20_000, false, { ref: false })
    const hasArrived = await Promise.race([waitForText(to, text), timeout])
    if (!hasArrived) {
      throw new Error(
        `honest ${text} was lost. Close reasons: ${from.closeReason}, ${to.closeReason}`,
      )
    }
  }

  end(): void {
    for (const socket of this.#sockets) {
      socket.destroy()
    }
  }
}

/**
 * Returns either a well-formed frame with one unexpected value, or a frame with corrupted bytes.
 */
function hostileFrame(samples: readonly object[], random: () => number): Uint8Array | string {
  const pick = <Item>(items: readonly Item[]) => items[Math.floor(random() * items.length)] as Item
  const sample = pick(samples)
  const text = JSON.stringify(sample)
  const chance = random()
  if (chance < 0.002) {
    return 'x'.repeat(1_100_000)
  }

  if (chance < 0.02) {
    return text.slice(0, random() * text.length)
  }

  if (chance < 0.04) {
    return Buffer.from(text).map((byte) => (random() < 0.05 ? random() * 256 : byte))
  }

  if (chance < 0.06) {
    return pick(ODD_VALUES)
  }

  const keys: string[] = []
  JSON.stringify(sample, (key, value) => {
    keys.push(key)
    return value
  })

  // The first key is that of the root, which is empty.
  const chosen = pick(keys.slice(1))
  const withHole = JSON.stringify(sample, (key, value) => (key === chosen ? HOLE : value))
  return withHole.replaceAll(`"${HOLE}"`, pick(ODD_VALUES))
}

/**
 * Sends hostile frames into the honest clients' group. Attackers reconnect whenever the edge closes
 * their socket.
 */
export async function hostileFrames(
  wire: CompatWire,
  edge: LocalEdge,
  frames: number,
  seed: number,
): Promise<LongRunResult> {
  const random = seeded(seed)
  const honest = await Conversation.start(wire, edge.port)
  const samples = [...wire.samples, JSON.parse(wire.message('mallory', 'bob', 'honest', 'forged'))]
  const closes: Record<string, number> = {}
  let sent = 0
  const attacker = async (name: string) => {
    while (sent < frames) {
      const socket = await openClient(wire, edge.port, [name, 'honest'])

      // Each socket stays within its burst limits, so that the edge reads every frame.
      for (let budget = 1_500_000; budget > 0 && sent < frames;) {
        const frame = hostileFrame(samples, random)
        socket.send(frame)
        budget -= frame.length + 3_000

        // The echo shows that the edge has read the frame, and has not closed the socket.
        if (await isEchoed(wire, socket, ++sent, name)) {
          continue
        }

        closes[socket.closeReason] = (closes[socket.closeReason] ?? 0) + 1
        break
      }

      socket.destroy()
    }
  }

  const talk = async () => {
    while (sent < frames) {
      await honest.step()
      await setTimeout(100)
    }
  }

  await Promise.all([
    talk(),
    ...Array.from({ length: ATTACKERS }, (_, index) => attacker(`mallory${index}`)),
  ])
  await honest.step()
  honest.end()

  const faults = Object.keys(closes).filter(
    (reason) => !['malformed', 'too-large'].includes(reason),
  )
  return {
    faults: faults.map((reason) => `the attacker was closed with the reason "${reason}"`),
    counts: {
      'hostile frames': frames,
      'honest messages': honest.sent,
      closes: JSON.stringify(closes),
    },
  }
}

function isEchoed(
  wire: CompatWire,
  socket: RawSocket,
  number: number,
  name: string,
): Promise<boolean> {
  const text = `echo ${number};`
  socket.texts.length = 0
  socket.messages.length = 0

  for (const frame of wire.echo(name, text)) {
    socket.send(frame)
  }

  return waitForText(socket, text)
}

/** Resolves to false if the socket closes first. */
function waitForText(socket: RawSocket, text: string): Promise<boolean> {
  return socket
    .until(() => socket.texts.some((received) => received.includes(text)))
    .then(
      () => true,
      () => false,
    )
}

/**
 * Sends 9 MB to each of several sockets that have stopped reading. The operating system buffers
 * about half of it.
 */
export async function slowReaders(
  wire: CompatWire,
  edge: LocalEdge,
  count: number,
): Promise<LongRunResult> {
  const honest = await Conversation.start(wire, edge.port)
  const readers: RawSocket[] = []

  for (let index = 0; index < count; index++) {
    const reader = await openClient(wire, edge.port, [`slow${index}`, `slow${index}`])
    await isEchoed(wire, reader, index, `slow${index}`)
    reader.stopsReading()
    readers.push(reader)
  }

  const beforeKb = residentKilobytes(edge.pid)
  for (let round = 0; round < 6; round++) {
    for (let index = 0; index < count; index++) {
      // Each sender stays within its burst limit.
      const name = `sender${round}x${index}`
      const sender = await openClient(wire, edge.port, [name, `slow${index}`])

      for (let i = 0; i < 25; i++) {
        sender.send(wire.message(name, `slow${index}`, `slow${index}`, 'x'.repeat(60_000)))
      }

      await isEchoed(wire, sender, round, name)
      sender.destroy()

      // The reader must keep sending, or the edge would close its socket for being idle rather than
      // for reading slowly.
      for (const frame of wire.echo(`slow${index}`, 'echo')) {
        readers[index]?.send(frame)
      }

      await honest.step()
    }
  }

  const grownMb = Math.round((residentKilobytes(edge.pid) - beforeKb) / 1_024)
  honest.end()

  const faults: string[] = []
  for (const [index, reader] of readers.entries()) {
    reader.readsAgain()

    // Echoes are dropped as well until the reader has caught up.
    while (!reader.closed && !reader.texts.some((text) => text.includes('echo end'))) {
      for (const frame of wire.echo(`slow${index}`, 'echo end')) {
        reader.send(frame)
      }

      await setTimeout(50)
    }

    const received = reader.texts.splice(0).filter((text) => text.length > 60_000).length
    if (received === 6 * 25) {
      faults.push('the edge kept all frames for a slow reader')
    }

    if (reader.closed && reader.closeReason !== 'slow-reader') {
      faults.push(`a slow reader has the close reason "${reader.closeReason}"`)
    }

    reader.destroy()
  }

  return {
    faults,
    counts: { 'MB sent': count * 9, 'MB of memory added': grownMb, 'honest messages': honest.sent },
  }
}
