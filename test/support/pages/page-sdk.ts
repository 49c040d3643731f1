// The global `sdk` of test pages: the public API. A feature adds to it with a page-sdk.ts among its
// own tests.

export { getFeatureHost } from '../../../client/host/feature-registry.ts'
export { getLinks } from '../../../client/host/link-control.ts'
export { meet } from '../../../client/host/meet.ts'
export { createClient, identities, WaypostError } from '../../../client/index.ts'
export { connect, createTestClient } from '../clients/connect.ts'
