// Private routes in Durable Objects: the directory of hops.

import type { ObjectFeature } from '../../core/feature.ts'
import { HopDirectory } from './hop-directory.ts'

export const privateRoutes: ObjectFeature = { name: 'private', services: { hops: HopDirectory } }
