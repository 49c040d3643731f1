// What idle.sim.test.ts adds to `team.sdk`.

export { openPrivateRoutes } from '../../../client/experimental/private/index.ts'
