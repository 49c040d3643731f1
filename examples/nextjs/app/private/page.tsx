// A page in a room that only its user may enter.
import { SharedPage } from '@/components/shared-page.tsx'
import { getLogin } from '@/lib/auth.ts'

export default async function PrivatePage() {
  const login = await getLogin()
  return login && <SharedPage title="Your private page" roomName={`private/${login.user.id}`} />
}
