// Applies cheap-node-ids.ts to the clients that run in the test process.

import { registerHooks } from 'node:module'
import { cheapNodeIdsInProcess } from './cheap-node-ids.ts'

registerHooks(cheapNodeIdsInProcess)
