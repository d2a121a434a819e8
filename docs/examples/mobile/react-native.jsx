// The provider for React Native and Expo. It checks the connection when the app returns to the foreground.
import { CarillonProvider, useBus } from 'carillon-client/react'
import { useEffect } from 'react'
import { AppState } from 'react-native'

function CheckConnection() {
  const bus = useBus()
  useEffect(() => {
    const listener = AppState.addEventListener('change', (state) => {
      if (state === 'active') bus.checkConnection()
    })
    return () => listener.remove()
  }, [bus])
  return null
}

export function Realtime({ user, children }) {
  return (
    <CarillonProvider servers={['https://push.example.com']} user={user} tokenUrl="https://example.com/api/token">
      <CheckConnection />
      {children}
    </CarillonProvider>
  )
}
