// Opens the replica of a document for the application. This file and its imports are what a room's
// document loads once its client has started. Whatever else is needed loads on demand: the list of
// members, the catalogue with the background sync, the queue of files, and versions.

import type { FeatureHost } from '../../host/index.ts'
import { findAccess } from './find-access.ts'
import type { LocalDocument } from './local-document.ts'
import { PeerSync } from './peers/peer-sync.ts'
import type { DocumentPresence } from './peers/presence.ts'
import { Replica } from './replica.ts'
import type { FoundDocument } from './vault/access.ts'
import type { DocumentTarget } from './vault/document-url.ts'
import type { FirstView } from './vault/first-view.ts'
import type { OpenVaults } from './vault/open-vaults.ts'
import { applyAsEdit, buildUpdate, type Doc, hasContent, onNextEdit } from './yjs.ts'

export { findAccess } from './find-access.ts'
export { getOpenVaults } from './vault/open-vaults.ts'

/** The options of a document that matter for opening its replica. */
export interface OpenSettings {
  readonly initial: ((doc: Doc) => void) | undefined

  /** The option `version`. It has another name, because the ACL has versions too. */
  readonly schema: number

  readonly listed: boolean
}

/** What the application's document has before its replica starts. */
interface DocumentParts {
  readonly local: LocalDocument
  readonly presence: DocumentPresence
  readonly firstView: FirstView
}

/**
 * Starts the replica of a document that the application has opened. `admit` resolves once we know
 * that we are a member, and rejects if the edge says otherwise.
 */
export async function openReplica(
  vaults: OpenVaults,
  { access, origin, wasDeleted }: FoundDocument,
  { schema, initial, listed }: OpenSettings,
  { local, presence, firstView }: DocumentParts,
): Promise<{ replica: Replica; admit(signal: AbortSignal): Promise<void> }> {
  const { host } = vaults
  const initialUpdate = initial && !wasDeleted && (await buildInitialUpdate(host, initial))
  const replica = await Replica.load(vaults, access, { schema, presence }, local)
  const { vault } = replica

  // Every device can make the initial content, so it does not count as begun here.
  const isNewHere = !local.hadContent && local.copy.rows.length === 0
  if (initialUpdate && isNewHere && local.role !== 'read' && local.apply([initialUpdate])) {
    local.copy.addPending(initialUpdate, { isBookkeeping: true })
    local.vault.onChange()
  }

  // This makes us visible to the others.
  const { id, connectionId, userId } = host.waypost
  presence.identify({ id, connectionId, userId })

  const waitForAdmission = vaults.open(vault, firstView, () => {
    const bytes = local.copy.rows.reduce((sum, { update }) => sum + update.length, 0)
    return { ...origin, schema, isUnlisted: !listed, bytes }
  })

  vault.signal.addEventListener('abort', () => {
    if (!vault.hasNothingToUpload && !local.hasEditsAtRisk) {
      vaults.syncInBackground({ hasUnsentWork: true })
    }
  })

  const admit = async (signal: AbortSignal) => {
    await waitForAdmission(signal)
    await PeerSync.start(replica.live)

    if (host.self.isPersistent) {
      prepareForOutages(vaults, replica).catch(host.report.failure('preparing for outages'))
    }
  }

  return { replica, admit }
}

/** Applies a later call's invitation, which may grant a higher role, and its initial content. */
export async function applyLaterCall(
  { vault, doc }: Replica,
  target: DocumentTarget,
  { initial }: OpenSettings,
): Promise<void> {
  if (target.url?.invitationSeed !== undefined) {
    const { invitation } = (await findAccess(vault.host, target)).access
    await vault.runAlone(async () => Object.assign(vault.members, { invitation }))
  }

  if (initial !== undefined && !hasContent(doc) && vault.status.role !== 'read') {
    applyAsEdit(doc, await buildInitialUpdate(vault.host, initial))
  }
}

/**
 * Builds the initial content with a Yjs client id derived from the content's hash. All devices
 * then produce the same update, so the content is not duplicated.
 */
async function buildInitialUpdate({ suite }: FeatureHost, initial: (doc: Doc) => void) {
  const digest = await suite.hash.sha256(buildUpdate(initial, 0))
  return buildUpdate(initial, new DataView(digest.buffer, digest.byteOffset).getUint32(0))
}

async function prepareForOutages(vaults: OpenVaults, { vault, doc }: Replica): Promise<void> {
  // Browsers may otherwise evict a site's data, as Safari does after seven days. They are free to
  // decline anyway.
  onNextEdit(doc, () => void globalThis.navigator?.storage?.persist?.().catch(() => {}))

  // `attach()` works offline, when it would be too late to download its code.
  if (vault.members.room === undefined) {
    vaults.syncInBackground()
    await vault.loadFiles()
  }
}
