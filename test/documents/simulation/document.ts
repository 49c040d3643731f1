// A simulated document with its edge and its first admin, and the steps that schedules and tests
// share.

import type { DocumentAccess } from '../../../client/documents/access-types.ts'
import type { Replica } from '../../../client/documents/replica.ts'
import type { RosterTask } from '../../../client/documents/sync-types.ts'
import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import { documentId } from '../../../protocol/documents/crypto/document-id.ts'
import { type MemberKeys, memberKeys } from '../../../protocol/documents/crypto/member-keys.ts'
import type { DocumentRole } from '../../../protocol/documents/entry.ts'
import { cheapSuite } from '../../sim/cheap-suite.ts'
import { Random } from '../../sim/random.ts'
import { World } from '../../sim/simulator.ts'
import { type Environment, SimulatedDevice } from './device.ts'
import { SimulatedEdge } from './edge.ts'

const SETTLE_MS = 300_000

/**
 * Waits for all pending promise callbacks. When `process.nextTick` is called from a promise
 * callback, it runs after the remaining ones, and is cheaper than a turn of the event loop.
 */
async function flushPromises(): Promise<void> {
  await undefined
  await new Promise((resolve) => process.nextTick(resolve))
}

export class SimulatedDocument implements Environment {
  readonly world: World
  readonly random: Random
  readonly suite: Suite
  readonly edge: SimulatedEdge
  readonly owner: SimulatedDevice
  readonly #rosterChanges: { replica: Replica; cancel(): void }[] = []

  static async create(seed: number): Promise<SimulatedDocument> {
    const suite = cheapSuite(new Random(seed).bytes)
    const [self, salt] = [await memberKeys(suite, suite.random(32)), suite.random(32)]
    const id = await documentId(suite.hash, self.id, salt)
    const document = new SimulatedDocument(seed, { id, self, creation: { salt, role: 'admin' } })
    await document.owner.openTab()

    return document
  }

  constructor(seed: number, owner: DocumentAccess) {
    this.world = new World(seed)
    this.random = this.world.random('schedule')
    this.suite = cheapSuite(this.random.bytes)
    this.edge = new SimulatedEdge(this.world, this.suite, owner.id)
    this.owner = new SimulatedDevice(this, 'ada', owner)
  }

  async pass(ms: number): Promise<void> {
    await flushPromises()
    await this.world.runsWithPromises(ms, flushPromises)
  }

  /**
   * Waits until the devices have caught up with the edge's log, and no writer has unsaved edits.
   */
  settle(devices: SimulatedDevice[]): Promise<void> {
    const isSettled = ({ logSync, storedCopy, membership }: Replica) =>
      logSync.isSynced &&
      storedCopy.position.seq === this.edge.server.log.head.seq &&
      membership.roster.version === this.edge.server.log.roster.version &&
      (storedCopy.pending.size === 0 || !membership.isWriter)

    return this.#until(() =>
      devices.flatMap(({ name, replica }) =>
        replica && isSettled(replica) ? [] : `${name} (${replica?.logSync.problem})`,
      ),
    )
  }

  /** Starts a change of the roster. Its `outcome` becomes `done`, or the code of its error. */
  changeRoster(replica: Replica, build: RosterTask['build']): { outcome?: string } {
    const change: { outcome?: string } = {}
    const settle = (outcome: string) => {
      change.outcome ??= outcome
    }

    const cancel = replica.logSync.changeRoster({
      build,
      resolve: () => settle('done'),
      reject: (error) => settle((error as WaypostError).code ?? (error as Error).name),
    })
    this.#rosterChanges.push({ replica, cancel })

    return change
  }

  cancelRosterChanges(of: Replica): void {
    for (const { replica, cancel } of this.#rosterChanges) {
      if (replica === of) {
        cancel()
      }
    }
  }

  async invite(role: DocumentRole): Promise<MemberKeys> {
    const admin = this.owner.replica as Replica
    const guest = await memberKeys(this.suite, this.random.bytes(32))
    const change = this.changeRoster(admin, () =>
      admin.membership.changes.invite(guest, role, this.world.nowMs),
    )
    await this.#until(() => (change.outcome ? [] : ['the invitation']))

    return guest
  }

  /** Opens the document on a new device with a new identity. */
  async open(
    name: string,
    invitation: MemberKeys,
    Device = SimulatedDevice,
  ): Promise<SimulatedDevice> {
    const self = await memberKeys(this.suite, this.random.bytes(32))
    const device = new Device(this, name, { id: this.owner.access.id, self, invitation })
    await device.openTab()

    return device
  }

  async admit(
    name: string,
    as: DocumentRole | MemberKeys,
    Device = SimulatedDevice,
  ): Promise<SimulatedDevice> {
    const device = await this.open(
      name,
      typeof as === 'string' ? await this.invite(as) : as,
      Device,
    )

    await this.settle([device])
    return device
  }

  async #until(waiting: () => string[]): Promise<void> {
    await flushPromises()
    for (const endMs = this.world.nowMs + SETTLE_MS; waiting().length > 0; await this.pass(500)) {
      if (this.world.nowMs > endMs) {
        throw new Error(`not settled: ${waiting()}`)
      }
    }
  }
}
