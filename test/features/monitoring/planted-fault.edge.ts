// An edge with a dashboard and an injected fault, which makes every request for a mailbox's device
// list fail.

import { RelayMailbox as Working } from '../../../workers/index.ts'

export { default } from '../../dashboard/worker.edge.ts'

export class RelayMailbox extends Working {
  override listing(): never {
    throw new Error('a planted fault')
  }
}
