// The implementation of each job in protocol/server/jobs.ts.

import type { JobInput, JobName, JobResult } from '../../../protocol/server/jobs.ts'
import {
  compactDocument,
  deleteDocument,
  editDocument,
  readDocument,
  undeleteDocument,
} from './documents.ts'
import type { MemberAccess } from './member-access.ts'
import { sendToRoom, sendToUser } from './messages.ts'
import { grantRoomKey, revokeRoomKeys, rotateRoomKeys, withdrawRoomKey } from './room-key-jobs.ts'
import { enrolUsers, findUnknownUsers } from './users.ts'

type Implementations = {
  readonly [Name in JobName]: (
    member: MemberAccess,
    input: JobInput<Name>,
  ) => Promise<JobResult<Name>>
}

export const JOBS: Implementations = {
  compactDocument,
  deleteDocument,
  editDocument,
  enrolUsers,
  findUnknownUsers,
  grantRoomKey,
  readDocument,
  revokeRoomKeys,
  rotateRoomKeys,
  sendToRoom,
  sendToUser,
  undeleteDocument,
  withdrawRoomKey,
}
