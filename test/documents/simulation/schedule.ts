// Runs one random schedule of events on a shared document, and checks the result. The same seed
// produces the same schedule.
//
// Members edit, reload, disconnect from the edge, connect to each other, join, leave and are
// removed. The edge hibernates, restarts, runs out of space, and compacts the log after a few
// entries. In some schedules it also tampers with frames or loses data.

import type { Replica } from '../../../client/documents/replica.ts'
import type { MemberKeys } from '../../../protocol/documents/crypto/member-keys.ts'
import { EntrySignatures } from '../../../protocol/documents/crypto/signatures.ts'
import type { DocumentRole } from '../../../protocol/documents/entry.ts'
import { documentFrame } from '../../../protocol/documents/frames.ts'
import { CHUNK_BYTES } from '../../../protocol/documents/limits.ts'
import { Random } from '../../sim/random.ts'
import { expectReleased } from '../../support/released.ts'
import { link, SimulatedDevice, type SimulatedTab } from './device.ts'
import { SimulatedDocument } from './document.ts'
import { FORBIDDEN, forbiddenUpdate, HostileDevice, harmfulUpdate } from './hostile-device.ts'

const WEIGHTS = {
  edit: 10,
  kill: 2,
  secondTab: 1,
  partition: 2,
  link: 2,
  fill: 1,
  remove: 2,
  attack: 3,
  edge: 3,
}
type StepKind = keyof typeof WEIGHTS
const STEP_KINDS = Object.entries(WEIGHTS).flatMap(([kind, weight]) =>
  Array<StepKind>(weight).fill(kind as StepKind),
)
const EDGE_KINDS = ['honest', 'lying', 'forgetful'] as const
const LONG_SHARE = 0.05
const FALSE_CHECKPOINT_SHARE = 0.3
/**
 * The fraction of attacks that break Yjs. Such attacks are rare because each takes as long to run
 * as 30 ordinary schedules.
 */
const HARMFUL_SHARE = 0.005

export type ScheduleCounts = Record<
  'steps' | 'edits' | 'checkpoints' | 'removals' | 'backdated' | 'harmful' | 'falseCheckpoints',
  number
>

const marksOf = ({ doc }: Replica) => [...doc.getMap('marks').keys()].sort()
const contentOf = (replica: Replica) => `${marksOf(replica)} ${replica.doc.getText('body')}`
const savedBy = (devices: SimulatedDevice[], place: 'device' | 'edge') =>
  devices.flatMap(({ saved }) => [...saved[place]])

/** Admits the members that a schedule starts with. */
async function admitMembers(role: DocumentRole, hasHostile: boolean) {
  const document = await SimulatedDocument.create(-1)
  const devices = [document.owner, await document.admit('bob', role)]

  if (hasHostile) {
    const mallory = (await document.admit('mallory', 'write', HostileDevice)) as HostileDevice
    await mallory.prepareBackdated(mallory.replica as Replica)
    devices.push(mallory)
  } else {
    devices.push(await document.admit('carol', 'write'))
  }

  const invitation = await document.invite('write')
  await document.settle(devices)
  await document.pass(1_000)

  return { document, devices, invitation }
}

/**
 * Each schedule starts from a copy of one of these prepared documents, because admitting the
 * members takes longer than the schedule itself.
 */
const STARTS = [
  await admitMembers('write', true),
  await admitMembers('write', false),
  await admitMembers('read', true),
  await admitMembers('read', false),
]

/** Rejects if a check fails. */
export async function playDocumentSchedule(seed: number): Promise<ScheduleCounts> {
  const start = new Random(seed).pick(STARTS)
  const document = new SimulatedDocument(seed, start.document.owner.access)
  document.edge.restart(start.document.edge.rows.values)

  const devices = start.devices.map((from, index) => {
    const { name, access } = from
    const device =
      from instanceof HostileDevice
        ? Object.assign(new HostileDevice(document, name, access), { backdated: from.backdated })
        : index === 0
          ? document.owner
          : new SimulatedDevice(document, name, access)

    for (const [key, value] of from.values) {
      device.values.set(key, value)
    }

    return device
  })

  return new Schedule(document, devices).play(start.invitation)
}

class Schedule {
  readonly #document: SimulatedDocument
  readonly #owner: SimulatedDevice
  readonly #devices: SimulatedDevice[]
  readonly #edgeKind: (typeof EDGE_KINDS)[number]
  /**
   * Devices whose removal was requested. Their edits may be lost unless the edge has acknowledged
   * them.
   */
  readonly #leaving = new Set<SimulatedDevice>()
  readonly #links: (() => void)[] = []
  readonly #counts: ScheduleCounts = {
    steps: 0,
    edits: 0,
    checkpoints: 0,
    removals: 0,
    backdated: 0,
    harmful: 0,
    falseCheckpoints: 0,
  }
  #backup: Map<string, unknown>
  /** The highest roster version that the edge has had. */
  #version = 0

  constructor(document: SimulatedDocument, devices: SimulatedDevice[]) {
    this.#document = document
    this.#owner = document.owner
    this.#devices = devices
    this.#backup = new Map(document.random.chance(0.5) ? document.edge.rows.values : [])
    this.#edgeKind = document.random.pick(EDGE_KINDS)
  }

  async play(invitation: MemberKeys): Promise<ScheduleCounts> {
    const document = this.#document
    const { edge, random } = document
    edge.settings.checkpointEntries = 2 + random.below(2)

    if (random.chance(0.1)) {
      edge.settings.bytesMax = edge.server.log.bytes + 8_000
    }

    edge.lies = this.#edgeKind === 'lying' ? 0.1 : 0
    edge.hibernate()

    const isLong = random.chance(LONG_SHARE)

    // A short schedule uses only a few kinds of steps, so that they interact more often.
    const kinds = isLong
      ? STEP_KINDS
      : (['edit', 'edit', ...[1, 2, 3].map(() => random.pick(STEP_KINDS))] as const)

    for (let step = isLong ? 40 : 4 + random.below(7); step > 0; step--) {
      const base = edge.server.log.checkpoint.seq
      await this.#step(random.pick(kinds), random.pick(this.#devices))
      await document.pass(random.chance(0.5) ? random.below(150) : random.exponential(2_500))

      if (edge.server.log.checkpoint.seq > base) {
        this.#counts.checkpoints++
      }

      this.#counts.steps++
    }

    await this.#check(invitation).finally(() => edge.cut())
    return this.#counts
  }

  async #step(kind: StepKind, device: SimulatedDevice): Promise<unknown> {
    const { random, edge } = this.#document
    const tabs = [...device.tabs]
    const tab = tabs.length > 0 ? random.pick(tabs) : await device.openTab()

    switch (kind) {
      case 'edit':
        return this.#edit(tab)

      case 'kill':
        return device.kill(tab)

      case 'secondTab':
        return tabs.length === 1 && !(device instanceof HostileDevice) && device.openTab()

      case 'partition':
        if (!edge.unreachable.delete(device.name)) {
          edge.unreachable.add(device.name)
        }
        return edge.cut(device.name)

      case 'link': {
        if (random.chance(0.2)) {
          return this.#links.shift()?.()
        }

        const other = random.pick(this.#devices.filter((each) => each !== device))
        return this.#links.push(
          link(this.#document, [tab, [...other.tabs][0] ?? (await other.openTab())]),
        )
      }

      case 'fill':
        return Object.assign(device, { isFull: !device.isFull })

      case 'remove':
        return this.#remove(device, tab)

      case 'attack':
        return this.#attack()

      case 'edge':
        return this.#disturbEdge()
    }
  }

  #edit({ replica, marks }: SimulatedTab): void {
    const { random } = this.#document
    if (!replica.membership.isWriter) {
      return
    }

    const mark = `edit ${this.#counts.edits++}`
    const body = replica.doc.getText('body')
    replica.doc.transact(() => {
      replica.doc
        .getMap('marks')
        .set(mark, random.chance(0.001) ? new Uint8Array(CHUNK_BYTES) : true)

      if (body.length > 2 && random.chance(0.3)) {
        body.delete(random.below(body.length - 2), 2)
      } else {
        body.insert(random.below(body.length + 1), String(random.below(1_000)))
      }
    })

    marks.push(mark)
  }

  /**
   * Removes a member, unless the edge has lost roster entries that have not been uploaded again
   * yet. A change at that point would fork the roster, and a fork needs manual repair.
   */
  async #remove(chosen: SimulatedDevice, { replica }: SimulatedTab): Promise<void> {
    const { edge, random, world } = this.#document
    const admin = this.#owner.replica ?? (await this.#owner.openTab()).replica
    const device = chosen === this.#owner ? (this.#devices.at(-1) as SimulatedDevice) : chosen

    if (edge.server.log.roster.version < this.#version) {
      return
    }

    this.#leaving.add(device)

    if (this.#edgeKind === 'honest' && device === chosen && random.chance(0.3)) {
      this.#document.changeRoster(replica, () => replica.membership.changes.leave())
    } else {
      this.#document.changeRoster(admin, () =>
        admin.membership.changes.remove(device.access.self.id, world.nowMs),
      )
    }
  }

  async #attack(): Promise<void> {
    const { edge, random, suite } = this.#document
    const { log, clients } = edge.server
    const hostile = this.#devices.find((each) => each instanceof HostileDevice)
    const reader = this.#devices.find(
      ({ replica }) => replica?.membership.slot?.role === 'read',
    )?.replica
    const forged =
      this.#edgeKind === 'lying' &&
      (await reader?.membership.keys?.sealLive(forbiddenUpdate(), true))
    if (forged) {
      for (const client of clients) {
        client.send(documentFrame('edit', 0, forged))
      }
    }

    const entry = hostile?.backdated
    if (entry !== undefined && log.roster.isVoid(entry) && this.#edgeKind === 'lying') {
      log.append(
        entry,
        await new EntrySignatures(suite, this.#owner.access.id, log.roster).positionAfter(
          log.head,
          entry,
        ),
        [],
        this.#document.world.nowMs,
      )

      this.#counts.backdated++
      edge.cut()
    } else if (hostile !== undefined) {
      const replica = hostile.replica ?? (await hostile.openTab()).replica
      await this.#document.pass(replica.logSync.isSynced ? 0 : 500)

      if (random.chance(FALSE_CHECKPOINT_SHARE)) {
        this.#counts.falseCheckpoints++
        return hostile.appendCheckpoint(replica, Uint8Array.of(0, 0), {
          isSealed: random.chance(0.5),
        })
      }

      if (!random.chance(HARMFUL_SHARE)) {
        return hostile.appendGarbage(replica)
      }

      hostile.appendEdit(replica, harmfulUpdate())
      this.#counts.harmful++
    }
  }

  #disturbEdge(): void {
    const { edge, random } = this.#document
    const choice = random.below(this.#edgeKind === 'forgetful' ? 8 : 4)
    if (choice < 2) {
      return edge.hibernate()
    }

    if (choice < 4) {
      edge.isDown = !edge.isDown && random.chance(0.5)
      return edge.restart()
    }

    if (choice < 6) {
      this.#backup = new Map(edge.rows.values)
      return
    }

    this.#version = Math.max(this.#version, edge.server.log.roster.version)

    for (const { replica } of this.#owner.tabs) {
      this.#document.cancelRosterChanges(replica)
    }

    edge.restart(this.#backup)
  }

  async #check(invitation: MemberKeys): Promise<void> {
    const document = this.#document
    const { edge } = document

    for (const device of this.#devices) {
      device.kill(...device.tabs)
    }

    Object.assign(edge, { isDown: false, lies: 0 }).unreachable.clear()
    edge.settings.bytesMax = 2 ** 26
    edge.restart()

    const friendly = this.#devices.filter((each) => !(each instanceof HostileDevice))
    const honest = friendly.filter((each) => !this.#leaving.has(each))

    // A lying edge can hide a checkpoint from the admin, who then invalidates the checkpoint by
    // removing a member (seed 894). Such an edge could also simply delete the checkpoint. In both
    // cases, writers upload the content again, as they do after a false checkpoint.
    const { checkpoint, roster } = edge.server.log
    const mayHaveHidden = this.#edgeKind === 'lying' && checkpoint.seq > 0 && roster.epoch > 0

    // In all other cases, a new member can load every acknowledged edit from the edge, without help
    // from other members.
    let newcomer =
      this.#edgeKind === 'forgetful' || mayHaveHidden || this.#counts.falseCheckpoints > 0
        ? undefined
        : await document.admit('dave', invitation)
    if (newcomer?.replica?.isDamaged) {
      await this.#openAgain(newcomer)
    }

    if (newcomer) {
      this.#expectMarks(newcomer, savedBy(friendly, 'edge'))
    }

    for (const device of honest) {
      await Object.assign(device, { isFull: false }).openTab()
    }

    await document.settle(honest)
    newcomer ??= await document.admit('dave', this.#edgeKind === 'lying' ? invitation : 'write')

    const all = [...honest, newcomer]
    await document.settle(all)

    for (const device of all.filter(({ replica }) => replica?.isDamaged)) {
      await this.#openAgain(device)
    }

    for (const device of all) {
      this.#expectMarks(device, savedBy(honest, 'device'))
    }

    // Compare only writers: a reader may hold content that the edge has lost, but cannot upload it.
    const writers = all.flatMap(({ replica }) =>
      replica?.membership.isWriter ? [contentOf(replica)] : [],
    )
    if (new Set(writers).size !== 1) {
      throw new Error(`writers differ: ${writers.join(' | ')}`)
    }

    if (edge.errors.length > 0) {
      throw edge.errors[0]
    }

    this.#counts.removals = edge.server.log.roster.epoch
    await this.#closeAll(all)
  }

  /**
   * A closed replica must leave no alarm, no socket and no listener on the application's document.
   */
  async #closeAll(devices: SimulatedDevice[]): Promise<void> {
    const tabs = devices.flatMap((device) => [...device.tabs])
    await Promise.all([...tabs.map(({ replica }) => replica.close()), this.#document.pass(2_000)])

    for (const tab of tabs) {
      expectReleased(tab, ['alarms', 'sockets'])

      // Yjs itself listens for `load` and `sync`.
      const events = [...tab.replica.doc._observers.keys()].filter(
        (event) => !['load', 'sync'].includes(event),
      )
      if (events.length > 0) {
        throw new Error(`a closed replica still listens for ${events}`)
      }
    }
  }

  async #openAgain(device: SimulatedDevice): Promise<void> {
    await this.#document.pass(1_000)
    device.kill(...device.tabs)
    await device.openTab()
    await this.#document.settle([device])

    if (device.replica?.isDamaged) {
      throw new Error(`${device.name} stays damaged`)
    }
  }

  #expectMarks({ name, replica }: SimulatedDevice, expected: string[]): void {
    const marks = marksOf(replica as Replica)
    const lost = expected.filter((mark) => !marks.includes(mark))
    if (lost.length > 0) {
      throw new Error(`${name} lacks ${lost} (the edge is ${this.#edgeKind})`)
    }

    if (marks.includes(FORBIDDEN)) {
      throw new Error(`${name} has a forged edit`)
    }
  }
}
