// Applies ../clients/cheap-node-ids.ts to the clients that run in the test process.

import { registerHooks } from 'node:module'
import { cheapNodeIdsInProcess } from '../clients/cheap-node-ids.ts'

registerHooks(cheapNodeIdsInProcess)
