// Tells Waypost who is signed in, and which rooms they may enter.
import { getLogin } from '@/lib/auth.ts'
import { backend } from '@/lib/waypost.ts'

export async function POST(request: Request) {
  const login = await getLogin()
  const access = login && {
    userId: login.user.id,
    loggedInAt: login.session.createdAt,
    rooms: ['team/*', `private/${login.user.id}`],
    claims: { name: login.user.name },
  }

  return backend.authorize(request, access)
}
