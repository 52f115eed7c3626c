/**
 * The plugin's part of the URL: the selected volume and tab. They are query options, because Cockpit leaves "#" in a path
 * unescaped (encode() in its pkg/lib/cockpit/_internal/location.ts), and the shell then cuts the path off there.
 */
import { useEffect, useState } from "react";

export interface Location {
  /** Undefined for the list of volumes. */
  volume: string | undefined;
  tab: string | undefined;
}

function currentLocation(): Location {
  const { options } = window.cockpit.location;
  return { volume: options.volume?.toString(), tab: options.tab?.toString() };
}

export function useLocation(): Location {
  const [location, setLocation] = useState(currentLocation);
  useEffect(() => {
    const update = () => setLocation(currentLocation());
    window.cockpit.addEventListener("locationchanged", update);
    return () => window.cockpit.removeEventListener("locationchanged", update);
  }, []);
  return location;
}

export function showVolumes(): void {
  window.cockpit.location.go([]);
}

export function showVolume(volume: string, tab?: string): void {
  window.cockpit.location.go([], tab ? { volume, tab } : { volume });
}
