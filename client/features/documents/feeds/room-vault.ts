// The vault that all feeds of a room share, from the first until the last has closed. It has no
// log reader, so the room's document is neither downloaded nor applied.

import { asLimitError } from '../../../../protocol/core/base/errors.ts'
import { orAborted } from '../../../../protocol/core/base/promises.ts'
import {
  asLoadError,
  type BaseWaypost,
  delayClose,
  getAppRoom,
  getOpenHandle,
  type HandleEvents,
  type OpenHandle,
  type Resource,
  type Room,
  shareResource,
} from '../../../host/index.ts'
import type { DocumentTarget } from '../vault/document-url.ts'
import { FirstView } from '../vault/first-view.ts'
import type { Vault } from '../vault/vault.ts'
import { preload, type VaultSource } from '../vault/vault-source.ts'

export const loadVaultCode = /* @__PURE__ */ preload(() => import('../vault/open-vaults.ts'))

/** The caller must close the handle, unless that closes first, as it does with the room. */
export function openRoomVault(room: Room<object>): { source: VaultSource; parent: OpenHandle } {
  const { waypost, name, password } = getAppRoom(room, 'openFeed')
  const target = { room: name, password }

  // The room is not our `parent`, because a stored feed must not wait for it to be online.
  const handle = shareResource<HandleEvents, RoomVault>(waypost, {
    title: "the room's feeds",
    key: `feeds ${JSON.stringify(target)}`,
    hasOwnState: true,
    start: () => source.start(),
  })

  const source: RoomVault = handle.instance ?? new RoomVault(waypost, target, handle.resource)
  handle.resource.instance = source

  getOpenHandle(room, 'openFeed').follow(handle.signal, ({ state, error }) => {
    if (state === 'closed') {
      delayClose(room, handle.close(error))
    }
  })

  return { source, parent: handle }
}

class RoomVault implements VaultSource {
  readonly waypost: BaseWaypost
  readonly target: DocumentTarget
  readonly resource: Resource<HandleEvents>
  readonly firstView: FirstView
  readonly whenAdmitted: VaultSource['whenAdmitted']
  vault: Vault | undefined

  readonly #admitted = Promise.withResolvers<Awaited<VaultSource['whenAdmitted']>>()

  constructor(waypost: BaseWaypost, target: DocumentTarget, resource: Resource<HandleEvents>) {
    this.waypost = waypost
    this.target = target
    this.resource = resource
    this.firstView = new FirstView(waypost, resource.closed)
    this.whenAdmitted = orAborted(this.#admitted.promise, resource.closed)

    resource.onEnd = () => this.vault?.close()

    // The code downloads while the client starts. After a failure, `start` tries again.
    if (typeof location !== 'undefined') {
      loadVaultCode().catch(() => {})
    }
  }

  /** Call this once the client is ready. */
  async start(): Promise<this> {
    const { resource } = this

    const { vaults, found } = await resource.keepTrying(async () => {
      const vaults = (await loadVaultCode()).getOpenVaults(this.waypost)
      return { vaults, found: await vaults.find(this.target) }
    })

    const vault = await vaults.load(found.access)
    if (resource.closed.aborted) {
      await vault.close()
      return this
    }

    this.vault = vault
    const waitForAdmission = vaults.open(vault, this.firstView, () => found.origin)
    vault.watchStatus(() => this.#showStatus(vault))

    await waitForAdmission(resource.closed)
    this.#admitted.resolve({ vaults, vault })
    this.#showStatus(vault, true)

    return this
  }

  /**
   * An outage is an error only until we are admitted, because a feed may then have a stored page.
   */
  #showStatus({ status, error, connectionError }: Vault, isAdmitted = this.resource.isReady): void {
    if (status.hasEnded) {
      return void this.resource.end(error)
    }

    const lasting = asLimitError(connectionError) ?? asLoadError(connectionError)
    const outage = isAdmitted || status.lossCount === 0 ? undefined : connectionError
    const state = status.isSynced ? 'online' : 'offline'

    this.resource.setState(state, error ?? lasting ?? outage, isAdmitted)
  }
}
