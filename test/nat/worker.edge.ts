// The lab's edge. It serves the dashboard, and lets a run override its limits.

export { default } from '../dashboard/worker.edge.ts'
export * from '../support/edge/worker-with-overrides.ts'
