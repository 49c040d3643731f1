// Adds compute to `team.sdk`, for the simulations of this folder only.

export { openCompute } from '../../../client/features/compute/index.ts'
