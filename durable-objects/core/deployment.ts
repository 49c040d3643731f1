// What the Worker's script has decided, for the objects that run in the same script.
//
// We would pass this to their constructors if we could. But the platform constructs a Durable
// Object itself, from a class that is exported by name, and gives it only `ctx` and `env`. An object
// may also wake without any request from the Worker. So the script's entry point fills in this one
// value as it loads, and nothing changes it afterwards.

import type { ObjectFeature } from './feature.ts'

export interface Deployment {
  /** The enabled features. Each optional one has an entry point, which adds it. */
  readonly features: ObjectFeature[]
  /** When a deploy adds or removes the hook, objects close the sockets from before. */
  hasAuthorizeHook: boolean
}

export const deployment: Deployment = { features: [], hasAuthorizeHook: false }
