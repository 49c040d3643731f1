// The client's functions that a team's tests call through `team.sdk`. A feature adds its own with
// a team-client.ts among its tests. These files are bundled with the product, so import only their
// types.

export * as Y from 'yjs'
export { attachments } from '../../../../client/attachments.ts'
export { createIdentitySecret, createToken } from '../../../../client/core/login/create-token.ts'
export { BlockFetcher } from '../../../../client/dht/content/block-fetcher.ts'
export { downloadWhenAvailable } from '../../../../client/features/attachments/index.ts'
export { openFeed } from '../../../../client/features/documents/feeds/index.ts'
export {
  dismissDocument,
  fields,
  getAwareness,
  listDocuments,
  openDocument,
  openPrivateDocument,
  undeleteDocument,
  watchDocuments,
} from '../../../../client/features/documents/index.ts'
export { syncClosedDocuments } from '../../../../client/features/documents/list/background-sync.ts'
export { Replica } from '../../../../client/features/documents/replica.ts'
export {
  deriveMemberAccess,
  deriveMemberKeys,
  derivePrivateAccess,
} from '../../../../client/features/documents/vault/access.ts'
export {
  formatUrl,
  parseId,
  parseUrl,
} from '../../../../client/features/documents/vault/document-url.ts'
export { getOpenVaults } from '../../../../client/features/documents/vault/open-vaults.ts'
export { createBackend } from '../../../../client/features/server/index.ts'
export { openTopic } from '../../../../client/features/topics/index.ts'
export { runReplacement } from '../../../../client/features/users/api.ts'
export { getUsers } from '../../../../client/features/users/index.ts'
export { getEdges, getFeatureHost, getLinkTuning, meet } from '../../../../client/host/index.ts'
export { createClient, hasErrorCode, identities } from '../../../../client/index.ts'
export { openMail } from '../../../../client/mail.ts'
export { getClient } from '../../../../client/runtime/client.ts'
export { getPeering } from '../../../../client/runtime/peering.ts'
export { moveDocuments } from '../../../../client/startup/document-mover.ts'
export {
  acceptKey,
  createRecoveryPhrase,
  findUser,
  listDevices,
  onDeviceReplaced,
  passkeySecret,
  recoveryPhraseSecret,
  removeDevice,
  replaceIdentity,
  signOutEverywhere,
  verifyUser,
} from '../../../../client/users.ts'
export { connect, createTestClient } from '../../../support/clients/connect.ts'
