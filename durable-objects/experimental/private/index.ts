// The Durable Object class of private routes, which is the directory of hops.

export { HopDirectory } from './hop-directory.ts'
