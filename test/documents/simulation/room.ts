// A simulated room's document. Its first admin stands in for the application's server.

import type { GroupAccess } from '../../../client/documents/access-types.ts'
import type { Replica } from '../../../client/documents/replica.ts'
import { utf8 } from '../../../protocol/core/base/bytes.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { DENIED } from '../../../protocol/core/wire/frame-registry.ts'
import { memberKeys } from '../../../protocol/documents/crypto/member-keys.ts'
import type { GroupRole } from '../../../protocol/documents/entry.ts'
import { SimulatedDevice } from './device.ts'
import { SimulatedDocument } from './document.ts'

export class SimulatedRoom {
  readonly document: SimulatedDocument
  /** What each user's token allows. The server refuses a user who is missing. */
  readonly roles = new Map<string, GroupRole>()
  isServerDown = false

  static async create(seed: number): Promise<SimulatedRoom> {
    return new SimulatedRoom(await SimulatedDocument.create(seed))
  }

  private constructor(document: SimulatedDocument) {
    this.document = document
    document.edge.deniedTo = (user) => (this.roles.get(user) === 'read' ? DENIED.send : 0)
  }

  get server(): Replica {
    return this.document.owner.replica as Replica
  }

  async enter(user: string, role: GroupRole, schema = 0): Promise<SimulatedDevice> {
    this.roles.set(user, role)
    const [key] = await Promise.all([this.#keyFor(user), this.document.pass(5_000)])

    const access = { id: this.document.owner.access.id, room: { name: 'board' }, ...key }
    const device = new SimulatedDevice(this.document, user, access)
    device.schema = schema
    await device.openTab()
    await this.document.settle([device])

    return device
  }

  async rotate(): Promise<void> {
    const { server, document } = this
    const { epoch } = server.membership.roster

    // Unlike the real server, this one adds groups concurrently, so it must stop after one removal.
    document.changeRoster(server, async () => {
      const isDone = server.membership.roster.epoch > epoch
      return isDone ? undefined : server.membership.changes.removeGroups(document.world.nowMs)
    })
    await document.pass(15_000)
  }

  async #keyFor(user: string): ReturnType<GroupAccess['renew']> {
    const role = this.roles.get(user)
    if (this.isServerDown || role === undefined) {
      throw new WaypostError(this.isServerDown ? 'edge-unreachable' : 'not-allowed', 'no key')
    }

    const { membership, logSync } = this.server
    const { suite } = this.document
    const currentKeys = async () =>
      memberKeys(suite, await suite.hash.sha256(utf8(`${role} ${membership.roster.epoch}`)))

    const { promise, resolve, reject } = Promise.withResolvers<void>()
    const build = async () => membership.changes.addGroup(await currentKeys(), role)
    logSync.changeRoster({ build, resolve, reject })
    await promise

    return { self: await currentKeys(), group: { role, renew: () => this.#keyFor(user) } }
  }
}
