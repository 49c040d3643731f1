// The Worker with a hook, and the object classes of all features.

export * from '../../../workers/index.ts'
export { default } from './hook-worker.edge.ts'
