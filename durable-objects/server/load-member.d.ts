// The types of load-member.js.

import type { HostedMember, MemberHost } from '../../protocol/server/member.ts'

export declare function loadMember(host: MemberHost): Promise<HostedMember>
