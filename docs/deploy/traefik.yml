# The static configuration of Traefik.

entryPoints:
  web:
    address: 127.0.0.1:8080
    # For HTTPS, the address :443 and this line:
    #http: { tls: {} }
providers:
  file:
    filename: /etc/traefik/carillon.yml
