// `connect()` for tests. The client has every feature, unless the test passes its own `features`.

import { connect as connectClient } from '../../client/connect.ts'
import * as features from '../features.ts'

export const connect = ((edge, options) =>
  connectClient(edge, { features: Object.values(features), ...options })) as typeof connectClient
