// The Durable Object in which the application's server is a member of its network.

export { BackendMember } from './backend-member.ts'
