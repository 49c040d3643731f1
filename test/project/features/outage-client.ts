// The features that outage.sim.test.ts adds to `team.sdk`.

export { openPrivateRoutes } from '../../../client/experimental/private/index.ts'
export { openAgreement } from '../../../client/features/agreement/index.ts'
export { openCompute } from '../../../client/features/compute/index.ts'
export { openDag, openNetworkState } from '../../../client/features/dag/index.ts'
