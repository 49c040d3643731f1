// The experimental features that outage.sim.test.ts adds to `team.sdk`.

export { openAgreement } from '../../../client/experimental/agreement/index.ts'
export { openCompute } from '../../../client/experimental/compute/index.ts'
export { openDag, openNetworkState } from '../../../client/experimental/dag/index.ts'
export { openPrivateRoutes } from '../../../client/experimental/private/index.ts'
