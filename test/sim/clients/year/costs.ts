// Measures what a month of the team's work costs.

import { json } from 'node:stream/consumers'
import { getHeapSnapshot, setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { flushPromises } from '../../simulator.ts'
import { HOUR, type Team } from '../team.ts'
import type { Workplace } from './workplace.ts'

export type Costs = Record<string, number>

setFlagsFromString('--expose-gc')
const collectGarbage = runInNewContext('gc')

// One small buffer would keep a slab of Node's pool alive, which changes the result by 64 kB. Which
// buffers share a slab differs between runs.
Buffer.poolSize = 0

const sum = (numbers: readonly number[]) => numbers.reduce((total, each) => total + each, 0)

export class CostMeter {
  readonly #team: Team
  readonly #workplaces: readonly Workplace[]
  readonly #before: Costs
  readonly #peaks: Record<string, number[]> = {}

  constructor(team: Team, workplaces: readonly Workplace[]) {
    this.#team = team
    this.#workplaces = workplaces
    this.#before = this.#readCounters()
  }

  /**
   * Call this after each day. A log grows until it is compacted, so we count each object and each
   * device with its largest size in the month.
   */
  sampleStorage(): void {
    const objects = [...this.#team.edge.objects]
    const sizes = (binding: RegExp) =>
      objects.filter(([key]) => binding.test(key)).map(([, { storage }]) => storage.bytes)
    const samples = {
      'bytes in logs': sizes(/^DOCUMENT_LOGS/),
      'bytes in mailboxes': sizes(/^MAILBOXES/),
      'bytes in other objects': sizes(/^(?!DOCUMENT_LOGS|MAILBOXES)/),
      'bytes on devices': this.#workplaces.map(({ device }) => device.disk.bytes),
    }

    for (const [name, sample] of Object.entries(samples)) {
      this.#peaks[name] = sample.map((bytes, at) => Math.max(bytes, this.#peaks[name]?.[at] ?? 0))
    }
  }

  finish(): Costs {
    const costs: Costs = {}
    for (const [name, count] of Object.entries(this.#readCounters())) {
      costs[name] = count - (this.#before[name] ?? 0)
    }

    for (const [name, peaks] of Object.entries(this.#peaks)) {
      costs[name] = sum(peaks)
    }

    return costs
  }

  #readCounters(): Costs {
    const { edge, counts } = this.#team
    return {
      'Worker requests': edge.requests,
      'object requests': edge.total('requests'),
      'socket messages': edge.total('socketMessages'),
      'rows written': edge.total('rowsWritten'),
      'opening ms': counts['opening ms'] ?? 0,
      'signatures verified': counts['signatures verified'] ?? 0,
      'bytes downloaded': counts['bytes downloaded'] ?? 0,
      'bytes read from disk': sum(this.#workplaces.map(({ device }) => device.disk.bytesRead)),
    }
  }
}

/** Closes the tabs of sleeping devices, and resolves to the memory that this has freed. */
export async function measureMemory(team: Team, workplaces: readonly Workplace[]): Promise<number> {
  // Pending events and the objects' old sockets refer to the tabs, and would keep them in memory.
  await team.advance(HOUR)
  team.edge.hibernate()

  const before = await liveBytes()

  for (const workplace of workplaces) {
    workplace.close()
  }

  team.modules.load([])
  return before - (await liveBytes())
}

/** The parts of V8's format that we read. `nodes` has one number for each field of each object. */
interface HeapSnapshot {
  readonly snapshot: { readonly meta: { node_fields: string[]; node_types: [string[]] } }
  readonly nodes: readonly number[]
}

/** Compiled code, its type feedback and hidden classes come and go as the compiler sees fit. */
const ENGINE_TYPES = ['code', 'object shape']

/**
 * Adds up the objects and buffers in a heap snapshot. The heap's own statistics will not do. They
 * include megabytes of V8's caches, which survive an ordinary collection and are dropped at moments
 * that depend on real time. A snapshot drops them first, and says what each remaining object is.
 */
async function liveBytes(): Promise<number> {
  // Finalizers run between collections, and release further objects.
  for (let round = 0; round < 8; round++) {
    await flushPromises()
    collectGarbage()
  }

  const { snapshot, nodes } = (await json(getHeapSnapshot())) as HeapSnapshot
  const { node_fields: fields, node_types: types } = snapshot.meta
  const typeAt = fields.indexOf('type')
  const sizeAt = fields.indexOf('self_size')
  const engineTypes = ENGINE_TYPES.map((name) => types[0].indexOf(name))

  let bytes = 0
  for (let at = 0; at < nodes.length; at += fields.length) {
    if (!engineTypes.includes(nodes[at + typeAt]!)) {
      bytes += nodes[at + sizeAt]!
    }
  }

  return bytes
}
