-- The table `present` lists the online users and the occupied channels. `apply_events` applies the events of one
-- webhook request to it, and returns the status of the response.
CREATE TABLE present (tenant text, kind text, name text, stale boolean, PRIMARY KEY (tenant, kind, name));
CREATE TABLE webhook (id integer PRIMARY KEY, version text NOT NULL);
INSERT INTO webhook VALUES (1, '');

CREATE FUNCTION apply_events(events jsonb) RETURNS integer LANGUAGE plpgsql AS $$
DECLARE
  newest text := events->-1->>'version';
  stored text;
  event jsonb;
  item present;
BEGIN
  SELECT version INTO stored FROM webhook FOR UPDATE;
  IF newest = stored THEN RETURN 204; END IF;
  IF newest < stored COLLATE "C" THEN RETURN 409; END IF;
  FOR event IN SELECT jsonb_array_elements(events) LOOP
    item := (event->>'tenant', CASE WHEN event ? 'user' THEN 'user' ELSE 'channel' END,
             coalesce(event->>'user', event->>'channel'), false);
    CASE event->>'type'
      WHEN 'reset' THEN UPDATE present SET stale = true;
      WHEN 'synced' THEN DELETE FROM present WHERE stale;
      WHEN 'online', 'occupied' THEN
        INSERT INTO present SELECT item.* ON CONFLICT (tenant, kind, name) DO UPDATE SET stale = false;
      WHEN 'offline', 'vacated' THEN
        DELETE FROM present WHERE (tenant, kind, name) = (item.tenant, item.kind, item.name);
      ELSE NULL; -- Ignore unknown types.
    END CASE;
  END LOOP;
  UPDATE webhook SET version = newest;
  RETURN 204;
END $$;
