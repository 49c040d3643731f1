// An application's Worker in which the setting FAULT breaks one thing that a visit needs.

import { deployment } from '../../../durable-objects/core/deployment.ts'
import * as features from '../../../workers/features.ts'
import * as working from '../../../workers/index.ts'
import { edgeWith } from '../../../workers/mounted-edge.ts'

export {
  AgreementLog,
  CompatObject,
  DhtShard,
  DocumentLog,
  HopDirectory,
  RelayMailbox,
  SignalingRoom,
  TunnelInbox,
} from '../../../workers/index.ts'

const faultOf = (env: unknown) => (env as { FAULT?: string }).FAULT

function throwIfBroken(env: unknown, fault: string): void {
  if (faultOf(env) === fault) {
    throw new Error('a planted fault')
  }
}

export class TopicRelay extends working.TopicRelay {
  override fetch(request: Request) {
    throwIfBroken(this.env, 'topics')
    return super.fetch(request)
  }
}

export class BackendMember extends working.BackendMember {
  override run(job: Uint8Array) {
    throwIfBroken(this.env, 'backend')
    return super.run(job)
  }
}

export class ServiceObject extends working.ServiceObject {
  override run(...call: Parameters<working.ServiceObject['run']>) {
    if (this.ctx.id.name?.endsWith('#users')) {
      throwIfBroken(this.env, 'directory')
    }

    return super.run(...call)
  }
}

const createEdge = edgeWith(features, deployment)

export default createEdge({
  authorize({ access }, env) {
    if (access?.userId?.startsWith('stranger')) {
      return false
    }

    if (access?.userId?.startsWith('lucky')) {
      return access
    }

    throwIfBroken(env, 'hook')
    if (faultOf(env) === 'hook that throws a plain object') {
      return Promise.reject({ message: 'a planted fault' })
    }

    if (faultOf(env) === 'careless hook') {
      return { userId: 7 as never }
    }

    return faultOf(env) === 'hanging hook' ? new Promise(() => {}) : (access ?? false)
  },
})
