// A page in a room that everyone with an account may enter.
import { SharedPage } from '@/components/shared-page.tsx'

export default async function TeamPage({ params }: PageProps<'/team/[name]'>) {
  const name = decodeURIComponent((await params).name)
  return <SharedPage title={name} roomName={`team/${name}`} />
}
