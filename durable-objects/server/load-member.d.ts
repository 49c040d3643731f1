// The types of load-member.js.

import type { Member, MemberHost } from '../../protocol/server/member.ts'

export declare function loadMember(host: MemberHost): Promise<Member>
