// The entry point of `waypost/calls`.

export { calls } from './media/index.ts'
