# The static configuration of Traefik.

entryPoints:
  web:
    address: 127.0.0.1:8080
    # For HTTPS, change the address to :443 and uncomment this line:
    #http: { tls: {} }
providers:
  file:
    filename: /etc/traefik/carillon.yml
